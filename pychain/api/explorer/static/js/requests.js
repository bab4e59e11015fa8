/**
 * Requests and event streams with a time limit. The explorer and the JavaScript client send nothing in another way.
 *
 * A browser reports no error if the node freezes or changes its address, so only a time limit reveals that.
 */

/** A read of an application may wait ten seconds for its turn. */
export const TIMEOUT_MS = 30_000;
/** The node sends a comment every 15 s, so a longer silence means that the stream is dead. */
const SILENCE_MS = 40_000;
/** How long a hidden page keeps its stream: a browser has six connections per host for all of its tabs. */
export const HIDDEN_MS = 60_000;

/**
 * Sends a request, and returns its `ok`, `status`, `headers` and `text`. Throws a TypeError with `isTransient` if no
 * whole answer arrives in time, or if `signal` is aborted. Other options are those of `fetch`.
 *
 * With `listener`, a successful answer is read as an event stream until it ends or falls silent. `listener.onOpen` is
 * called first, and `listener.onEvents` for each piece, with a list of {kind, data} that is empty for a comment.
 * `EventSource` would hide the comments, and cannot send the header that prevents a password dialog.
 */
export async function request(url, { timeoutMs = TIMEOUT_MS, signal = null, listener = null, ...options } = {}) {
  const connection = new AbortController();
  const abort = () => connection.abort();
  let timer = setTimeout(abort, timeoutMs);
  const extend = () => {
    clearTimeout(timer);
    timer = setTimeout(abort, SILENCE_MS);
  };
  if (signal?.aborted) abort();
  signal?.addEventListener("abort", abort);
  try {
    const response = await fetch(url, { ...options, signal: connection.signal });
    const { ok, status, headers } = response;
    return { ok, status, headers, text: ok && listener ? await readEvents(response.body, listener, extend) : await response.text() };
  } catch (cause) {
    abort();
    throw Object.assign(new TypeError("the node does not answer. Check your connection, and reload the page"), { cause, isTransient: true });
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

async function readEvents(body, { onOpen, onEvents }, onSignOfLife) {
  const [reader, decoder] = [body.getReader(), new TextDecoder()];
  onSignOfLife();
  onOpen();
  for (let unfinished = ""; ; ) {
    const { done, value } = await reader.read();
    if (done) return "";
    onSignOfLife();
    const blocks = (unfinished + decoder.decode(value, { stream: true })).split("\n\n");
    unfinished = blocks.pop();
    onEvents(blocks.map((block) => ({ kind: fieldOf(block, "event"), data: fieldOf(block, "data") })).filter(({ kind }) => kind));
  }
}

function fieldOf(block, name) {
  return block.split("\n").find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2);
}
