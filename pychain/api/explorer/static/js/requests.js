/**
 * Requests and event streams with a time limit. The explorer and the JavaScript client send nothing in another way.
 *
 * A browser reports no error if the node freezes or changes its address, so only a time limit reveals that.
 */

/** A read of an application may wait ten seconds for its turn. */
export const TIMEOUT_MS = 30_000;
/** The node sends a comment every 15 s, so a longer silence means that the stream is dead. */
const SILENCE_MS = 40_000;
/** The node begins a stream with a greeting at once, so a longer wait means that a proxy buffers the stream. */
const GREETING_MS = 5_000;
const POLL_MS = 3_000;
/** The polls between two attempts to open a stream double up to this number. */
const MAX_POLLS = 16;
/** How long a hidden page keeps its stream: a browser has six connections per host for all of its tabs. */
export const HIDDEN_MS = 60_000;
const PLAIN_TEXT = "text/plain; charset=utf-8";

/** Returns the error for a request that the node has not answered. A proxy's answer counts as none. */
export function noAnswer(cause = undefined) {
  return Object.assign(new TypeError("the node does not answer. Check your connection, and reload the page"), {
    cause,
    isTransient: true,
  });
}

/**
 * Returns the `code` and the `message` of the error in an answer, or null if the answer is not the node's. The node's
 * refusals before a handler are plain text, as are those of some proxies. Their code is null.
 */
export function refusalOf({ status, headers, text }) {
  try {
    const { code, message } = JSON.parse(text).error;
    return Number.isInteger(code) && code < 0 && typeof message === "string" ? { code, message } : null;
  } catch {
    const isPlain = status >= 400 && status < 500 && status !== 408 && headers.get("content-type") === PLAIN_TEXT;
    return isPlain ? { code: null, message: text.trim() } : null;
  }
}

/**
 * Sends a request, and returns its `ok`, `status`, `headers` and `text`. Throws a TypeError with `isTransient` if no
 * whole answer arrives in time, or if `signal` is aborted. Other options are those of `fetch`.
 *
 * With `listener`, a successful answer is read as an event stream until it ends or falls silent. `listener.onOpen` is
 * called when the body begins, and `listener.onEvents` for each piece, with a list of {kind, data} that may be empty.
 * `EventSource` would hide the comments, and cannot send the header that prevents a password dialog.
 */
export async function request(url, { timeoutMs = TIMEOUT_MS, signal = null, listener = null, ...options } = {}) {
  const connection = new AbortController();
  const abort = () => connection.abort();
  let timer = setTimeout(abort, listener ? GREETING_MS : timeoutMs);
  const extend = () => {
    clearTimeout(timer);
    timer = setTimeout(abort, SILENCE_MS);
  };
  if (signal?.aborted) abort();
  signal?.addEventListener("abort", abort);
  try {
    const response = await fetch(url, { ...options, signal: connection.signal });
    const { ok, status, headers } = response;
    return {
      ok,
      status,
      headers,
      text: ok && listener ? await readEvents(response.body, listener, extend) : await response.text(),
    };
  } catch (cause) {
    abort();
    throw noAnswer(cause);
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

/**
 * Reads an event stream until it ends or `signal` is aborted. While the stream does not open, the node may still answer
 * other requests, so this polls in between the attempts. Throws if a poll or an open stream fails, or access is
 * refused.
 *
 * `readStream` sends the request with the options that it is given. `poll` reads the node's status.
 */
export async function streamOrPoll(readStream, poll, { signal, onOpen, onEvents }) {
  let hasOpened = false;
  const listener = {
    onOpen: () => {
      hasOpened = true;
      onOpen();
    },
    onEvents,
  };
  for (let polls = 2; !signal.aborted; polls = Math.min(2 * polls, MAX_POLLS)) {
    try {
      await readStream({ signal, listener });
    } catch (error) {
      if (hasOpened || error.status === 401 || error.status === 403) throw error;
    }
    if (hasOpened) return;
    for (let left = polls; left > 0 && !signal.aborted; left -= 1) {
      await poll();
      if (left > 1) await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }
}

async function readEvents(body, { onOpen, onEvents }, onSignOfLife) {
  const [reader, decoder] = [body.getReader(), new TextDecoder()];
  for (let unfinished = "", isFirst = true; ; isFirst = false) {
    const { done, value } = await reader.read();
    if (done) return "";
    onSignOfLife();
    // The headers prove nothing, because some proxies forward them and hold back the body.
    if (isFirst) onOpen();
    const blocks = (unfinished + decoder.decode(value, { stream: true })).split("\n\n");
    unfinished = blocks.pop();
    onEvents(
      blocks
        .map((block) => ({ kind: fieldOf(block, "event"), data: fieldOf(block, "data") }))
        .filter(({ kind }) => kind),
    );
  }
}

function fieldOf(block, name) {
  return block
    .split("\n")
    .find((line) => line.startsWith(`${name}: `))
    ?.slice(name.length + 2);
}
