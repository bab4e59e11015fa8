/**
 * Calls to applications: decoding them from memos, and showing their arguments and receipts. Any sender chooses these
 * texts, so they are only ever inserted as text.
 */

import { get } from "./api.js";
import { h } from "./dom.js";
import { count, utf8Text } from "./format.js";
import { parseJson } from "./json.js";
import { badge, dated } from "./parts.js";
import { framed, inline, shape, withNames } from "./shapes.js";

const NAME = "[a-z][a-z0-9_]{0,31}";
const CALL_PREFIX = new RegExp(`^app:(${NAME})\\.`);
const WHOLE_CALL = new RegExp(`^app:${NAME}\\.(${NAME}) (\\{.*\\})$`, "s");
const STATUS_KINDS = { done: "good", pending: "warn", refused: "bad", failed: "bad" };
const MAX_CACHED = 1_000;

/** Maps txids to the statuses of mined calls. A status is null while it is being read. */
let statuses = new Map();
/** Receipts are read one at a time, because a read can wait for seconds and a browser has few connections. */
let queue = Promise.resolve();
let runningApps = null;

/** Returns the names of the applications that the node runs. With `reread`, it asks the node again. */
export function appNames({ reread = false } = {}) {
  if (reread) runningApps = null;
  runningApps ??= get("apps").then(
    (apps) => apps.map((app) => app.name),
    () => {
      runningApps = null;
      return [];
    },
  );
  return runningApps;
}

/** Forgets the cached statuses. */
export function forgetCalls() {
  statuses = new Map();
}

/**
 * Returns {app, action, arguments} if a transaction or history entry is a call, and null otherwise. `action` and
 * `arguments` are null if the call is malformed.
 */
export function decodeCall(tx) {
  const isToSender = tx.direction ? tx.direction === "self" : tx.sender === tx.recipient;
  if (!tx.memo || !isToSender || Number(tx.amount) !== 0) return null;
  const text = utf8Text(tx.memo, { fatal: false });
  const [, app] = CALL_PREFIX.exec(text) ?? [];
  if (!app) return null;
  try {
    const [, action, json] = WHOLE_CALL.exec(text);
    return { app, action, arguments: parseJson(json) };
  } catch {
    return { app, action: null, arguments: null };
  }
}

export const statusBadge = (status) => badge(status, STATUS_KINDS[status] ?? "");

/** Returns a call's name and arguments on one line, such as `ballot.vote option: soup, poll: lunch`. */
function callText(name, values) {
  const line = h("span", { class: "clipped" }, h("strong", null, name), " ", inline(values ?? {}));
  line.title = line.textContent;
  return line;
}

/** Returns a call for a list, with its status. The status of a mined call is filled in when its receipt arrives. */
export function callLine(tx, call) {
  const text = callText(
    call.action === null ? `malformed call to ${call.app}` : `${call.app}.${call.action}`,
    call.arguments,
  );
  if (!(tx.confirmations > 0)) return h("span", { class: "call" }, text);
  if (!statuses.has(tx.txid)) loadStatus(call.app, tx.txid);
  const status = statuses.get(tx.txid);
  return h("span", { class: "call" }, h("span", { "data-receipt": tx.txid }, status && statusBadge(status)), text);
}

function loadStatus(app, txid) {
  if (statuses.size >= MAX_CACHED) forgetCalls();
  const cache = statuses.set(txid, null);
  queue = queue.then(async () => {
    // A new cache means another page or a reorganisation, so this status is no longer wanted.
    if (!(await appNames()).includes(app) || cache !== statuses) return;
    try {
      const { status } = await get(`apps/${app}/receipts/${txid}`);
      cache.set(txid, status);
      for (const slot of document.querySelectorAll(`[data-receipt="${txid}"]`))
        slot.replaceChildren(statusBadge(status));
    } catch {
      cache.delete(txid); // The next update of the page tries again.
    }
  });
}

/**
 * Returns a function that draws the time of a receipt's block, given its hash. A receipt lacks that time, so the page
 * reads each block's header once, one at a time, and fills the date in when it arrives.
 */
export function blockDates(page) {
  /** Maps block hashes to times. A time is null while it is being read. */
  const times = new Map();
  let reads = Promise.resolve();
  const load = async (hash) => {
    try {
      const { time } = await page.get(`header/${hash}`);
      times.set(hash, time);
      for (const slot of document.querySelectorAll(`[data-date-of="${hash}"]`)) slot.replaceChildren(dated(time));
    } catch {
      times.delete(hash); // The next update of the page tries again.
    }
  };
  return (hash) => {
    if (!times.has(hash)) {
      times.set(hash, null);
      reads = reads.then(() => load(hash));
    }
    return h("span", { class: "quiet", "data-date-of": hash }, times.get(hash) !== null && dated(times.get(hash)));
  };
}

/** Returns the reason of a refusal without the terms that only a programmer knows. */
export function plainReason(reason) {
  const [, size, limit] = /^(?:bad-call: )?the (?:call|memo) has (\d+) bytes, but at most (\d+) /.exec(reason) ?? [];
  if (size) return `your text is too long. Remove about ${count(size - limit, "letter")}.`;
  if (reason.startsWith("bad-call: the action ")) return "the application no longer has this form.";
  if (reason.startsWith("bad-call: the argument ")) return "it does not fit the form that the application has now.";
  return reason.replace(/^bad-call: /, "");
}

/** Returns a receipt's reason, or else the action's return value. Returns null if it has neither. */
export function receiptOutcome({ reason, result }) {
  if (reason === null && result === null) return null;
  return reason === null ? framed(shape(result)) : h("span", { class: "memo" }, withNames(reason));
}
