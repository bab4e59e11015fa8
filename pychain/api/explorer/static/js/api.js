/** The node's REST resources, and its event streams, with which the tabs of a browser take turns. */

import { parseJson } from "./json.js";
import { request, streamOrPoll } from "./requests.js";

/** A browser has six connections per host for all of its tabs, and each stream holds one. The rest is for requests. */
const MAX_STREAMS = 3;
/** A tab without a stream polls at this interval, and this often before it takes another turn. */
const POLL_MS = 3_000, POLLS_PER_TURN = 30;

/** The node answered with an error. `status` is HTTP's. */
export class ApiError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * How requests log in: their `headers`, their `timeoutMs`, and `logIn`, which is null or runs after a 401, before one
 * more attempt.
 */
export const access = { headers: {}, timeoutMs: undefined, logIn: null };

/** GET /api/v1/`path`; null parameters are skipped. Throws ApiError, or TypeError if the node is unreachable. */
export async function get(path, parameters = {}, signal = undefined) {
  const given = Object.entries(parameters).filter(([, value]) => value !== null && value !== undefined);
  return parseJson(await read(given.length ? `${path}?${new URLSearchParams(given)}` : path, { signal }));
}

/** Returns the text of a resource. `options` are those of `request`. */
export async function read(path, options) {
  const send = () => request(`api/v1/${path}`, { ...options, headers: access.headers, timeoutMs: access.timeoutMs });
  const { logIn } = access;
  let answer = await send();
  if (answer.status === 401 && logIn) answer = await logIn().then(send);
  if (answer.ok) return answer.text;
  throw new ApiError(answer.status, messageOf(answer.text));
}

function messageOf(text) {
  try {
    return JSON.parse(text).error.message;
  } catch {
    return text.trim() || "no answer";
  }
}

/**
 * Works like `streamOrPoll`, but leaves the stream to newer tabs if there are too many, and polls meanwhile. No tab
 * depends on another, so it does not matter if one is closed or frozen.
 */
export async function followEvents(readStream, poll, { signal, onOpen, onEvents }) {
  while (!signal.aborted) {
    const turn = takeTurn(signal);
    try {
      await streamOrPoll(readStream, poll, { signal: turn.signal, onOpen, onEvents });
      if (!turn.signal.aborted) return;
    } catch (error) {
      if (!turn.signal.aborted) throw error;
    } finally {
      turn.abort();
    }
    for (let left = POLLS_PER_TURN; left > 0 && !signal.aborted; left -= 1) {
      await poll();
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }
}

/**
 * Announces a stream to all tabs. Returns a controller that is aborted with `signal`, or when `MAX_STREAMS` newer streams
 * are open. Web Locks would be simpler, but a page that is served over plain HTTP does not have them.
 */
function takeTurn(signal) {
  const turn = new AbortController();
  const channel = new BroadcastChannel("pychain.streams");
  const id = Math.random();
  const newer = new Set();
  channel.addEventListener("message", ({ data }) => {
    if (data.isOpen) newer.add(data.id);
    else newer.delete(data.id);
    if (newer.size >= MAX_STREAMS) turn.abort();
  });
  channel.postMessage({ id, isOpen: true });
  turn.signal.addEventListener("abort", () => {
    channel.postMessage({ id, isOpen: false });
    channel.close();
  });
  signal.addEventListener("abort", () => turn.abort(), { signal: turn.signal });
  return turn;
}
