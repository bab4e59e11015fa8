/**
 * The payments and calls that a person has ordered in this browser. Each is made at most once.
 *
 * An order is stored before any request is sent for it. From then on, any tab can take it to its next state:
 *
 *     new      confirmed, and not signed yet
 *     sending  the node may have it
 *     pending  the node has it
 *     unclear  the node has lost it, or cannot be asked; it may still be mined
 *     unsent   it was refused before it reached the mempool
 *     done     mined; a call can also end as `refused` or `failed`
 *
 * - An order is signed once, and its bytes are stored before they are sent. Only these bytes are ever sent for it.
 * - A state changes only if it is still the state in which the work began, so of two tabs only one can sign.
 * - An account's orders are sent one after the other, so that no two have the same sequence.
 * - Equal orders of two phones can have the same bytes. The order's idempotency key lets the node tell them apart.
 * - The node signs for a development key. That request is repeated under the idempotency key too.
 *
 * An order has an `id`, its `chain` (the genesis hash), its `account` (null for a development key), and a `subject`:
 *
 *     { kind: "payment", to, amount, memo }
 *     { kind: "funding", to, amount }
 *     { kind: "call", app, action, json, developmentKey }
 */

import { get } from "./api.js";
import { call } from "./buttons.js";
import { transact } from "./database.js";
import { coinsText } from "./format.js";
import { identity } from "./identity.js";
import { parseJson, writeJson } from "./json.js";
import { FieldError } from "./values.js";

/** An order that is still unsigned after this time is given up, so that it is not made days later by surprise. */
const START_MS = 120_000;
/** A signed order is sent unasked for this long. The node keeps its idempotency key for twice as long. */
const RESEND_MS = 1_800_000;
/** How long an order stays stored after it is done or dismissed. */
const KEEP_MS = 3_600_000;
const RETRY_MS = 1_000;
/** The time between two polls, because no event reports a drop. The second applies if a whole class polls. */
const POLL_MS = 3_000, CROWDED_POLL_MS = 30_000;
/** The node warns when a transfer has waited for this many block times. There is no event for that. */
const OVERDUE_BLOCKS = 10;
const TRANSFERS_WAITING = "transfers-waiting";
/** The JSON-RPC error codes with which the node refuses a transfer. */
const REFUSALS = [-22, -25, -26];
const MINED = ["done", "refused", "failed"];
const SEQUENCE_TAKEN = "your account has sent something else in its place. Try again.";

export const isUnderWay = ({ state }) => state === "new" || state === "sending";
export const isFinished = ({ state }) => state === "unsent" || MINED.includes(state);
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const isOlderThan = (order, ms) => Math.abs(Date.now() - order.changedMs) > ms;
const hasSequence = (order) => order.state === "sending" || order.state === "pending" || MINED.includes(order.state);

/** Dispatches `change` when anything that it shows has changed. */
class Orders extends EventTarget {
  /** The node's warning that transfers are not mined, or null. */
  warning = null;
  #live = null;
  #chain = null;
  #stored = [];
  #otherTabs = new BroadcastChannel("pychain.orders");
  /** The ids of the orders that this tab has placed, and of those that it is sending now. */
  #placed = new Set();
  #sending = new Set();
  /** Maps ids to the error of the last attempt to send or check an order. */
  #troubles = new Map();
  #polledMs = 0;

  start(live) {
    this.#live = live;
    const reread = () => this.#edit(deleteOld).catch(() => {}); // Without a storage, there are no orders.
    const resume = () => reread().then(() => (this.#sendAll(), this.#checkAll(() => true)));
    this.#otherTabs.onmessage = reread;
    live.addEventListener("resync", () => {
      this.#chain = live.status.genesis;
      resume();
    });
    identity.addEventListener("change", resume);
    live.addEventListener("reorg", resume);
    live.addEventListener("change", () => this.#checkAll((order) => !MINED.includes(order.state)));
    live.addEventListener("tip", () => this.#setWarning(null));
    // A tab that was frozen has missed the messages of the others.
    document.addEventListener("visibilitychange", reread);
    reread();
    this.#keepPolling();
  }

  /** The orders of this chain and of the present key, the oldest first. Those of other chains and keys wait. */
  get all() {
    const isHere = ({ chain, account }) => chain === (this.#chain ?? chain) && (account === null || account === identity.node?.address);
    return this.#stored.filter(isHere);
  }

  find(id) {
    return this.all.find((order) => order.id === id) ?? null;
  }

  /** Returns the error that keeps an order from going on, or null. */
  troubleOf(order) {
    return this.#troubles.get(order.id) ?? null;
  }

  /**
   * Stores an order, begins to send it, and returns its `id`. If equal orders are unfinished, it stores nothing and
   * returns them as `equal`. Throws if the order cannot be stored.
   *
   * accepted: the equal orders that the person knows of.
   */
  async place(subject, account, accepted) {
    const chain = (this.#chain ??= (await get("status")).genesis);
    const isOwn = (order) => order.chain === chain && order.account === account;
    const isEqual = (order) => isOwn(order) && !isFinished(order) && !order.isDismissed && writeJson(order.subject) === writeJson(subject);
    const isSameForm = (order) => ["kind", "app", "action"].every((name) => order.subject[name] === subject[name]);
    let equal, added;
    await this.#edit((stored, store) => {
      equal = stored.filter(isEqual);
      if (equal.some(({ id }) => !accepted.some((each) => each.id === id))) return;
      // The new order takes the place of outcomes that need no attention, or that it answers.
      const outdated = stored.filter((order) => isOwn(order) && isFinished(order) && (order.state === "done" || isSameForm(order)));
      for (const order of outdated) store.put({ ...order, isDismissed: true });
      const idempotencyKey = crypto.getRandomValues(new Uint32Array(4)).join("-");
      added = store.add({ chain, account, subject, idempotencyKey, state: "new", changedMs: Date.now() });
    });
    if (!added) return { id: null, equal };
    this.#placed.add(added.result);
    this.#otherTabs.postMessage(null);
    this.#sendAll();
    return { id: added.result, equal: [] };
  }

  /** Sends the stored bytes of an order that the node has lost. They can be mined only once. */
  async sendAgain(order) {
    // Under the key, the node would only repeat its first answer.
    await this.#move(order, { state: "sending", idempotencyKey: null, refusal: null });
    this.#sendAll();
  }

  /** Hides an order, unless its state changes. */
  dismiss(order) {
    return this.#move(order, { isDismissed: true });
  }

  // --- the storage

  async #edit(edit) {
    this.#stored = await transact(edit);
    this.dispatchEvent(new Event("change"));
  }

  /**
   * Stores `changes` if the order still has its state, and `prepare` agrees within the transaction. Returns true if so.
   * A null state stands for any.
   */
  async #move({ id, state }, changes, prepare = () => true) {
    let isMoved = false;
    await this.#edit((stored, store) => {
      const order = stored.find((each) => each.id === id);
      isMoved = order !== undefined && (state === null || order.state === state) && prepare(stored, store);
      if (isMoved) store.put({ ...order, isDismissed: false, changedMs: Date.now(), ...changes });
    });
    if (isMoved) this.#otherTabs.postMessage(null);
    return isMoved;
  }

  /** Runs a step of an order, and keeps its error until a later step succeeds. */
  async #attempt(order, step) {
    try {
      await step();
      if (!this.#troubles.delete(order.id)) return;
    } catch (error) {
      this.#troubles.set(order.id, error);
    }
    this.dispatchEvent(new Event("change"));
  }

  // --- sending

  #sendAll() {
    if (this.#chain === null) return;
    for (const { id } of this.all.filter(isUnderWay)) if (!this.#sending.has(id)) this.#send(id);
  }

  /** Works on an order until the node has answered, or the key or the chain has changed. */
  async #send(id) {
    this.#sending.add(id);
    for (let order; (order = this.find(id)) && isUnderWay(order); ) {
      await this.#attempt(order, () => this.#advance(order));
      if (this.find(id)?.state === order.state) await pause(RETRY_MS);
    }
    this.#sending.delete(id);
    // Its block may have arrived before the answer.
    await this.#checkAll((order) => order.id === id && order.state === "pending");
  }

  async #advance(order) {
    const isLate = isOlderThan(order, START_MS);
    if (order.state === "new" && isLate) return this.#move(order, { state: "unsent", reason: "the node has not answered in time. Check your connection, and try again." });
    if (order.account === null) return isLate ? this.#move(order, { state: "unclear" }) : this.#askNode(order);
    if (order.state === "sending") return isOlderThan(order, RESEND_MS) ? this.#move(order, await readState(order)) : this.#sendBytes(order);
    if (this.all.find((each) => each.account === order.account && isUnderWay(each)).id === order.id) return this.#sign(order);
  }

  async #sign(order) {
    const { kind, to, amount, memo, app, action, json } = order.subject;
    let signed;
    try {
      signed = await (kind === "call" ? identity.node.app(app).signNext(action, parseJson(json)) : identity.node.signNext(to, amount, { memo }));
    } catch (error) {
      if (error.isTransient) throw error;
      return this.#move(order, { state: "unsent", reason: reasonOf(error) });
    }
    const { genesis, hex, txid, sequence, fee } = signed;
    if (genesis !== order.chain) return this.#move(order, { state: "unsent", reason: "the node has changed to another chain." });
    const isRival = (each) => each.chain === order.chain && each.account === order.account && each.sequence === sequence && hasSequence(each);
    // The node calls this sequence free, so either it has lost the order that had it, or its answer is out of date.
    await Promise.all(this.all.filter(isRival).map((rival) => this.#check(rival)));
    await this.#move(order, { state: "sending", hex, txid, sequence, fee }, (stored, store) => {
      if (stored.some(isRival)) return false;
      // An equal order that was lost or refused has the same bytes, so this one stands for both.
      for (const each of stored) if (each.txid === txid) store.delete(each.id);
      return true;
    });
  }

  async #sendBytes(order) {
    try {
      await this.#move(order, { state: "pending", txid: await identity.node.sendOrder(order.hex, order.idempotencyKey) });
    } catch (error) {
      const isLost = order.idempotencyKey === null;
      if (!isLost && identity.client.isSequenceTaken(error) && !isOlderThan(order, RESEND_MS)) {
        // The txid may be that of another phone's order, which a poll may have taken for this one meanwhile.
        return this.#move({ id: order.id, state: null }, { state: "unsent", reason: SEQUENCE_TAKEN, txid: null });
      }
      // A refused login says nothing about an earlier attempt, so the node must also answer that it lacks the transfer.
      if (!REFUSALS.includes(error.code) || error.reason === "bad-login" || (await readState(order)).state !== "unclear") throw error;
      const aboutFee = error.reason === "bad-tx-balance" && order.fee > 0 ? ` You also need the fee of ${coinsText(order.fee)}.` : "";
      const refusal = `${reasonOf(error)}${aboutFee}`;
      // Another node may still mine a lost order, unless its sequence is used up.
      if (error.reason === "idempotency-key-transfer-lost") await this.#move(order, { state: "unclear" });
      else if (isLost && error.reason !== "bad-tx-sequence-used") await this.#move(order, { state: "unclear", refusal });
      else await this.#move(order, { state: "unsent", reason: refusal });
    }
  }

  /** Lets the node sign and send an order of a development key. */
  async #askNode(order) {
    const { kind, to, amount, app, action, json, developmentKey } = order.subject;
    const isFirst = order.state === "new" && (await this.#move(order, { state: "sending" }));
    const once = [order.idempotencyKey, true];
    let changes;
    try {
      const txid = kind === "call" ? await call("dev_callapp", app, action, parseJson(json), developmentKey, ...once) : (await call("dev_fund", to, amount, ...once)).txid;
      changes = { state: "pending", txid };
    } catch (error) {
      if (error.isTransient) throw error;
      // If a funding was sent but not mined, the error has its txid.
      const [txid] = (kind === "funding" && /\b[0-9a-f]{64}\b/.exec(error.message)) || [];
      if (txid) changes = { state: "pending", txid };
      else changes = isFirst ? { state: "unsent", reason: error.message } : { state: "unclear" };
    }
    await this.#move({ id: order.id, state: "sending" }, changes);
  }

  // --- following

  /** Reads the state of the chosen orders. A dismissed order matters only to a form of the tab that has placed it. */
  #checkAll(isChosen) {
    const chosen = this.all.filter((order) => order.txid && (!order.isDismissed || this.#placed.has(order.id)) && isChosen(order));
    return this.#chain !== null && Promise.all(chosen.map((order) => this.#attempt(order, () => this.#check(order))));
  }

  async #check(order) {
    const found = await readState(order);
    // It is no news that the node lacks an order that it has never accepted.
    if (found.state === "unclear" && (order.state === "sending" || order.state === "unsent")) return;
    if (found.state === order.state && found.receipt === order.receipt) return;
    // If another answer has come first, it may still be the older one.
    if (!(await this.#move(order, found)) && this.find(order.id)?.txid) await this.#check(this.find(order.id));
  }

  /** Polls never overlap, because on a silent link they would take all of the browser's connections. */
  async #keepPolling() {
    for (;;) {
      await pause(POLL_MS);
      if (!document.hidden) await this.#poll();
    }
  }

  async #poll() {
    this.#sendAll(); // The tab that has placed an order may have been closed.
    const { state, status, tipMs, isCrowded } = this.#live;
    if (state !== "live") return;
    const isWaiting = this.all.some((order) => order.state === "pending");
    const isOverdue = isWaiting && !status.dev && Date.now() - tipMs >= 1_000 * OVERDUE_BLOCKS * status.spacing;
    const isDue = !isCrowded || isOverdue || Date.now() - this.#polledMs >= CROWDED_POLL_MS;
    if (isDue) this.#polledMs = Date.now();
    await this.#checkAll((order) => order.state === "sending" || this.#troubles.has(order.id) || (isDue && !isFinished(order)));
    if (!isOverdue || !this.all.some((order) => order.state === "pending")) return;
    const line = (await get("status").catch(() => null))?.coded_warnings.find((each) => each.code === TRANSFERS_WAITING)?.text;
    if (line) this.#setWarning(`Nothing is being saved at the moment. Tell the organiser: ${line}`);
  }

  #setWarning(warning) {
    if (warning === this.warning) return;
    this.warning = warning;
    this.dispatchEvent(new Event("change"));
  }
}

function deleteOld(stored, store) {
  for (const order of stored) {
    if ((order.state === "done" || order.isDismissed) && Date.now() - order.changedMs > KEEP_MS) store.delete(order.id);
  }
}

/** Returns the `state` that an order has on the node, and the `receipt` of a call as JSON. */
async function readState({ subject, txid }) {
  try {
    if (subject.kind === "call") {
      const { status, reason, result, height, blockhash } = await get(`apps/${subject.app}/receipts/${txid}`);
      return { state: status, reason, receipt: writeJson({ result, height, blockhash }) };
    }
    const { type, confirmations } = await get(`tx/${txid}`, { include_dropped: true });
    return { state: type === "dropped" ? "unclear" : confirmations > 0 ? "done" : "pending" };
  } catch (error) {
    if (subject.kind !== "call" && error.message.includes("pruned data")) return { state: "done" };
    if (error.status === 404) return { state: "unclear", receipt: undefined };
    throw error;
  }
}

/** Returns why a form was not sent, in words for a participant. */
export function reasonOf(error) {
  if (error instanceof FieldError) return `${error.message}.`;
  if (error.name === "CallError") return error.reason;
  if (error.reason === "bad-tx-balance") return "you do not have enough coins.";
  if (["sequence-pending", "bad-tx-sequence-used"].includes(error.reason)) return SEQUENCE_TAKEN;
  // The error's own advice is to reload the page, which would erase the form.
  if (error.isTransient && !error.code) return "the node does not answer. Check your connection, and try again.";
  return /^unknown-sender: .* was revoked/.test(error.message) ? "your card was revoked. Ask the organiser for a new one." : error.message;
}

export const orders = new Orders();
