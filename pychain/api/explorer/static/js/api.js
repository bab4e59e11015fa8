/** The node's REST resources, and its event streams, with which the tabs of a browser take turns. */

import { parseJson } from "./json.js";
import { noAnswer, refusalOf, request, streamOrPoll } from "./requests.js";

/** A browser has six connections per host for all of its tabs, and each stream holds one. The rest is for requests. */
const MAX_STREAMS = 3;
/** A tab without a stream polls at this interval, and this often before it takes another turn. */
const POLL_MS = 3_000,
  POLLS_PER_TURN = 30;
/** The node's error code for a thing that it does not have. */
const NOT_FOUND = -5;
const FEE_BUMPS = ["same-payment", "fee-from-amount"];

/** The node answered with an error. `status` is HTTP's, and `code` is as in `refusalOf`. */
export class ApiError extends Error {
  constructor(status, message, code = null) {
    super(message);
    Object.assign(this, { status, code });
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
  const text = await read(given.length ? `${path}?${new URLSearchParams(given)}` : path, { signal });
  try {
    return parseJson(text);
  } catch (cause) {
    throw noAnswer(cause);
  }
}

/** Returns the text of a resource. `options` are those of `request`. */
export async function read(path, options) {
  const send = () => request(`api/v1/${path}`, { ...options, headers: access.headers, timeoutMs: access.timeoutMs });
  const { logIn } = access;
  let answer = await send();
  if (answer.status === 401 && logIn) answer = await logIn().then(send);
  if (answer.ok) return answer.text;
  const refusal = refusalOf(answer);
  if (refusal !== null) throw new ApiError(answer.status, refusal.message, refusal.code);
  // A proxy may have a login of its own, which no repetition passes.
  throw [401, 403].includes(answer.status) ? new ApiError(answer.status, "access is denied") : noAnswer();
}

/**
 * Returns the status of a transfer, read with `reader.get`. Its `confirmations` are null if the node has pruned its
 * block.
 */
export async function fetchStatus(reader, txid) {
  const unknown = { status: "unknown", confirmations: 0, reason: null, conflictTxid: null, conflictKind: null };
  let found;
  try {
    found = await reader.get(`tx/${encodeURIComponent(txid)}`, { include_dropped: true });
  } catch (error) {
    if (error.code === NOT_FOUND) return unknown;
    if (error.message.includes("pruned data")) return { ...unknown, status: "mined", confirmations: null };
    throw error;
  }
  if (found.type !== "dropped")
    return { ...unknown, status: found.confirmations > 0 ? "mined" : "pending", confirmations: found.confirmations };
  return {
    ...unknown,
    status: "dropped",
    reason: found.dropped,
    conflictTxid: found.replaced_by_txid ?? null,
    conflictKind: found.conflict_kind ?? null,
  };
}

/** Returns the txid of the transfer that makes a dropped one's payment with another fee, or null. */
export function bumpOf({ conflictTxid, conflictKind }) {
  return FEE_BUMPS.includes(conflictKind) ? conflictTxid : null;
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
 * Announces a stream to all tabs. Returns a controller that is aborted with `signal`, or when `MAX_STREAMS` newer
 * streams are open. Web Locks would be simpler, but a page that is served over plain HTTP does not have them.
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
