/**
 * The payments and calls that a person has ordered in this browser. Each is made at most once.
 *
 * An order is stored before any request is sent for it. From then on, any tab can take it to its next state:
 *
 *     new      confirmed, and not signed yet
 *     sending  the node may have it
 *     pending  the node has it
 *     unclear  the node has lost it, or has not answered in time; it may still be mined
 *     unsent   it was refused before it reached the mempool, or was not signed in time
 *     done     mined; a call can also end as `refused` or `failed`
 *
 * - An order is signed once, and its bytes are stored before they are sent. Only these bytes are ever sent for it.
 * - A state changes only if it is still the state in which the work began, so of two tabs only one can sign.
 * - Only the node's own answer changes a state, or the end of `SEND_MS`. After any other answer, the step is repeated.
 * - An account's orders are sent one after the other, so that no two have the same sequence.
 * - Equal orders of two phones can have the same bytes. The order's idempotency key lets the node tell them apart.
 * - The node signs for a development key. That request is repeated under the idempotency key too.
 *
 * An order has an `id`, its `chain` (the genesis hash), its `account` (null for a development key), and a `subject`:
 *
 *     { kind: "payment", to, amount, memo }
 *     { kind: "funding", to, amount }
 *     { kind: "call", app, action, json, developmentKey }
 *
 * It may also have what the person saw: the `names` of its addresses, and for a payment the account's next sequence, as
 * `seenSequence`.
 */

import { bumpOf, fetchStatus, get } from "./api.js";
import { call } from "./buttons.js";
import { transact } from "./database.js";
import { coinsText } from "./format.js";
import { identity } from "./identity.js";
import { parseJson, writeJson } from "./json.js";
import { requireSameNames } from "./names.js";
import { FieldError } from "./values.js";

/** An order is sent unasked for this long, and not days later by surprise. The node keeps its key for twice as long. */
const SEND_MS = 1_800_000;
/** How long an order stays stored after it is done or dismissed. */
const KEEP_MS = 3_600_000;
const RETRY_MS = 1_000;
/** The time between two polls, because no event reports a drop. The second applies if a whole class polls. */
const POLL_MS = 3_000,
  CROWDED_POLL_MS = 30_000;
/** The node warns when a transfer has waited for this many block times. There is no event for that. */
const OVERDUE_BLOCKS = 10;
const TRANSFERS_WAITING = "transfers-waiting";
/** The entries of an account's history that are searched for an equal payment. */
const HISTORY = 100;
const MINED = ["done", "refused", "failed"];
const LOST = { state: "unclear", isUnanswered: false };
/** Refusals that say nothing about an order, and pass by themselves. */
const PASSING = ["bad-login", "catching-up"];
const SEQUENCE_TAKEN =
  "your account has sent something else at the same time. Look at its history before you send this again.";
const PAID_ELSEWHERE =
  "another device has just paid the same amount to the same account. Send this again only if you want to pay twice.";
const REFUSAL_WORDS = new Map([
  ["bad-tx-balance", "you do not have enough coins."],
  ["bad-tx-sequence-gap", "the node lacks something that you sent earlier, which must arrive first."],
  ["bad-tx-sequence-used", SEQUENCE_TAKEN],
  ["sequence-pending", SEQUENCE_TAKEN],
]);

export const isUnderWay = ({ state }) => state === "new" || state === "sending";
export const isFinished = ({ state }) => state === "unsent" || MINED.includes(state);
const isFollowed = ({ state }) => state === "pending" || state === "unclear";
const isPutAway = (order) => isFinished(order) && order.isDismissed;
const isSameForm = (one, other) =>
  one.account === other.account && ["kind", "app", "action"].every((name) => one.subject[name] === other.subject[name]);
const isEqual = (one, other) => one.account === other.account && writeJson(one.subject) === writeJson(other.subject);
/** An HTTP error in plain text may be a proxy's. It has no code, or from the client the code -1. */
const mayBeFromProxy = ({ status, code }) => Number.isInteger(status) && (code ?? -1) === -1;
const isRefusal = (error) => !error.isTransient && !mayBeFromProxy(error) && !PASSING.includes(error.reason);
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Dispatches `change` when anything that it shows has changed. */
class Orders extends EventTarget {
  /** The node's warning that transfers are not mined, or null. */
  warning = null;
  #live = null;
  #stored = [];
  #otherTabs = new BroadcastChannel("pychain.orders");
  /** The ids of the orders that this tab is sending now. */
  #sending = new Set();
  /** Maps ids to the error of the last attempt to send or check an order. */
  #troubles = new Map();
  #polledMs = 0;

  start(live) {
    this.#live = live;
    const reread = () => this.#edit(deleteOld).catch(() => {}); // Without a storage, there are no orders.
    const resume = async () => {
      await reread();
      this.#sendAll();
      await this.#checkAll((order) => !isPutAway(order));
    };
    this.#otherTabs.onmessage = reread;
    live.addEventListener("resync", resume);
    identity.addEventListener("change", resume);
    live.addEventListener("reorg", () => this.#checkAll(() => true));
    // A form may still show an order that the tray has put away, and the node may have come back from a backup.
    live.addEventListener("state", () => live.state === "live" && this.#checkAll(isPutAway));
    // This includes unsent orders, because an attempt on a slow link or in another tab may be accepted after a refusal.
    live.addEventListener("change", () => this.#checkAll((order) => !MINED.includes(order.state) && !isPutAway(order)));
    live.addEventListener("tip", () => this.#setWarning(null));
    // A tab that was frozen has missed the messages of the others.
    document.addEventListener("visibilitychange", reread);
    reread();
    this.#keepPolling();
  }

  /** The genesis hash, or null until the node has answered. An order from that time gets its chain when it is sent. */
  get #chain() {
    return this.#live.status?.genesis ?? null;
  }

  #isHere({ chain, account }) {
    return (
      (chain === null || this.#chain === null || chain === this.#chain) &&
      (account === null || account === identity.node?.address)
    );
  }

  /** The orders of this chain and of the present key, the oldest first. Those of other chains and keys wait. */
  get all() {
    return this.#stored.filter((order) => this.#isHere(order));
  }

  find(id) {
    return this.all.find((order) => order.id === id) ?? null;
  }

  /** Returns the error that keeps an order from going on, or null. */
  troubleOf(order) {
    return this.#troubles.get(order.id) ?? null;
  }

  /**
   * Stores an order, begins to send it, and returns its id. Throws if the order cannot be stored.
   *
   * Unless it `mayRepeat` an unfinished order, it then stores nothing and returns null. Payments add up, but an answer
   * replaces the one before it, so a call can only repeat the last call of its form.
   */
  async place(order, mayRepeat) {
    let added;
    await this.#edit((stored, store) => {
      const here = stored.filter((each) => this.#isHere(each) && each.account === order.account);
      const earlier = here
        .filter((each) => isSameForm(each, order) && each.state !== "unsent")
        .slice(order.subject.kind === "call" ? -1 : 0);
      if (!mayRepeat && earlier.some((each) => isEqual(each, order) && !isFinished(each) && !each.isDismissed)) return;
      // The new order takes the place of outcomes that need no attention, or that it answers.
      const outdated = here.filter((each) => each.state === "done" || (isFinished(each) && isSameForm(each, order)));
      for (const each of outdated) store.put({ ...each, isDismissed: true });
      const idempotencyKey = crypto.getRandomValues(new Uint32Array(4)).join("-");
      added = store.add({ ...order, chain: this.#chain, idempotencyKey, state: "new", changedMs: Date.now() });
    });
    if (!added) return null;
    this.#otherTabs.postMessage(null);
    this.#sendAll();
    return added.result;
  }

  /** Sends the stored bytes of an order that the node has lost. They can be mined only once. */
  async sendAgain(order) {
    // Under the key, the node would only repeat its first answer.
    await this.#move(order, { state: "sending", idempotencyKey: null, refusal: null });
    this.#sendAll();
  }

  dismiss(order) {
    return this.#move(order, { isDismissed: true });
  }

  // --- the storage

  async #edit(edit) {
    this.#stored = await transact(edit);
    this.dispatchEvent(new Event("change"));
  }

  /**
   * Stores `changes` if the order still has its state, and returns true if so. A null state stands for any. The orders
   * for which `isReplaced` is true are deleted in the same transaction.
   */
  async #move({ id, state }, changes, isReplaced = () => false) {
    let isMoved = false;
    await this.#edit((stored, store) => {
      const order = stored.find((each) => each.id === id);
      isMoved = order !== undefined && (state === null || order.state === state);
      if (!isMoved) return;
      for (const each of stored.filter(isReplaced)) store.delete(each.id);
      store.put({ ...order, changedMs: Date.now(), ...changes });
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
    for (const { id } of this.all.filter(isUnderWay)) if (!this.#sending.has(id)) this.#send(id);
  }

  /** Works on an order until the node has answered, or the key or the chain has changed. */
  async #send(id) {
    this.#sending.add(id);
    for (let order = this.find(id); order && isUnderWay(order); order = this.find(id)) {
      await this.#attempt(order, () => this.#advance(order));
      if (this.find(id)?.state === order.state) await pause(RETRY_MS);
    }
    this.#sending.delete(id);
    // Its block may have arrived before the answer.
    await this.#checkAll((order) => order.id === id && order.state === "pending");
  }

  async #advance(order) {
    if (Math.abs(Date.now() - order.changedMs) > SEND_MS) return this.#move(order, await giveUp(order));
    if (this.#chain === null) return;
    if (order.account === null) return this.#askNode(order);
    if (order.state === "sending") return this.#sendBytes(order);
    if (this.all.find((each) => each.account === order.account && isUnderWay(each)).id === order.id)
      return this.#sign(order);
  }

  async #sign(order) {
    const { kind, to, amount, memo, app, action, json } = order.subject;
    const { node } = identity;
    const chain = this.#chain;
    let signed;
    try {
      signed = await (kind === "call"
        ? node.app(app).signNext(action, parseJson(json))
        : node.signNext(to, amount, { memo }));
      if (signed.sequence > order.seenSequence)
        await requireNotPaidElsewhere(order, signed.sequence - order.seenSequence, this.all);
    } catch (error) {
      if (!isRefusal(error)) throw error;
      return this.#move(order, { state: "unsent", reason: reasonOf(error) });
    }
    const { genesis, hex, txid, sequence, fee } = signed;
    if (genesis !== chain)
      return this.#move(order, { state: "unsent", reason: "the node has changed to another chain." });
    // The node has lost or refused an equal order with this sequence. Only one of the two can count, so this stands for
    // both.
    const isReplaced = (each) => each.chain === chain && each.sequence === sequence && isEqual(each, order);
    await this.#move(
      order,
      { state: "sending", changedMs: order.changedMs, chain, hex, txid, sequence, fee },
      isReplaced,
    );
  }

  async #sendBytes(order) {
    const { node, client } = identity;
    const isLost = order.idempotencyKey === null;
    const check = () => requireSameNames(order.names);
    try {
      const txid = await node.sendOrder(order.hex, order.idempotencyKey, check).catch(async (error) => {
        if (isLost || !client.isSequenceTaken(error)) throw error;
        // Another device has used the sequence. Without the key, this returns its transfer if that is an equal one.
        const equal = await node.sendOrder(order.hex, null);
        await this.#move({ id: order.id, state: null }, { isFromOtherDevice: true });
        return equal;
      });
      await this.#move(order, { state: "pending", txid });
    } catch (error) {
      // A refusal says nothing about an earlier attempt, so the node must also answer that it lacks the transfer.
      if (!isRefusal(error) || ((await readState(order)) ?? LOST) !== LOST) throw error;
      const aboutFee =
        error.reason === "bad-tx-balance" && order.fee > 0 ? ` You also need the fee of ${coinsText(order.fee)}.` : "";
      const refusal = `${reasonOf(error)}${aboutFee}`;
      // Another node may still mine a lost order, unless its sequence is used up.
      if (error.reason === "idempotency-key-transfer-lost") await this.#move(order, LOST);
      else if (isLost && error.reason !== "bad-tx-sequence-used") await this.#move(order, { ...LOST, refusal });
      else await this.#move(order, { state: "unsent", reason: refusal });
    }
  }

  /** Lets the node sign and send an order of a development key. */
  async #askNode(order) {
    const { kind, to, amount, app, action, json, developmentKey } = order.subject;
    const isFirst =
      order.state === "new" &&
      (await this.#move(order, { state: "sending", changedMs: order.changedMs, chain: this.#chain }));
    const once = [order.idempotencyKey, true];
    let changes;
    try {
      const txid =
        kind === "call"
          ? await call("dev_callapp", app, action, parseJson(json), developmentKey, ...once)
          : (await call("dev_fund", to, amount, ...once)).txid;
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

  /** Reads the state of the chosen orders. */
  #checkAll(isChosen) {
    const chosen = this.#chain === null ? [] : this.all.filter((order) => order.txid && isChosen(order));
    return Promise.all(chosen.map((order) => this.#attempt(order, () => this.#check(order))));
  }

  async #check(order) {
    const found = (await readState(order)) ?? LOST;
    // It is no news that the node lacks an order that it has never accepted.
    if (found === LOST && (order.state === "sending" || order.state === "unsent")) return;
    if (Object.entries(found).every(([name, value]) => order[name] === value)) return;
    // The person has put it away as mined, and the account's later orders cannot arrive without it.
    const changes = found === LOST && MINED.includes(order.state) ? { ...LOST, isDismissed: false } : found;
    // If another answer has come first, it may still be the older one.
    if (!(await this.#move(order, changes))) await this.#checkAll((each) => each.id === order.id && isFollowed(each));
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
    await this.#checkAll(
      (order) => order.state === "sending" || (isFollowed(order) && (isDue || this.troubleOf(order)?.isTransient)),
    );
    if (!isOverdue || !this.all.some((order) => order.state === "pending")) return;
    const line = (await get("status").catch(() => null))?.coded_warnings.find(
      (each) => each.code === TRANSFERS_WAITING,
    )?.text;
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

/** Throws if one of the account's last `count` transfers repeats a payment, and belongs to none of the `own` orders. */
async function requireNotPaidElsewhere({ account, subject: { to, amount } }, count, own) {
  const { transactions } = await get(`account/${account}/history`, { limit: HISTORY, include_pending: true });
  const sent = transactions.filter(({ direction }) => direction === "out" || direction === "self").slice(0, count);
  const isRepetition = (tx) =>
    tx.counterparty === to && BigInt(tx.amount) === amount && !own.some(({ txid }) => txid === tx.txid);
  if (sent.some(isRepetition)) throw new Error(PAID_ELSEWHERE);
}

/** Returns the state of an order whose time for sending is over. */
async function giveUp(order) {
  if (order.state === "new")
    return {
      state: "unsent",
      reason: "the node has not answered for 30 minutes. Check your connection, and try again.",
    };
  const unanswered = { state: "unclear", isUnanswered: true };
  return order.txid
    ? readState(order).then(
        (found) => found ?? LOST,
        () => unanswered,
      )
    : unanswered;
}

/**
 * Returns the `state` that an order has on the node, its `txid`, which a fee bump changes, and the `receipt` of a call
 * as JSON. Returns `LOST` if the node has dropped the transfer, and null if it knows nothing of it.
 */
async function readState({ subject, txid }) {
  const found = await fetchStatus({ get }, txid);
  if (found.status === "unknown") return null;
  if (found.status === "dropped") return bumpOf(found) === null ? LOST : readState({ subject, txid: bumpOf(found) });
  if (found.status === "pending") return { state: "pending", txid, reason: undefined, receipt: undefined };
  if (subject.kind !== "call") return { state: "done", txid };
  const { status, reason, result, height, blockhash } = await get(`apps/${subject.app}/receipts/${txid}`);
  return { state: status, txid, reason, receipt: writeJson({ result, height, blockhash }) };
}

/** Returns why a form was not sent, in words for a participant. */
export function reasonOf(error) {
  if (error instanceof FieldError) return `${error.message}.`;
  if (error.name === "CallError") return error.reason;
  // The error's own advice is to reload the page, which would erase the form.
  if (error.isTransient && !error.code) return "the node does not answer. Check your connection, and try again.";
  if (/^unknown-sender: .* was revoked/.test(error.message))
    return "your card was revoked. Ask the organiser for a new one.";
  return REFUSAL_WORDS.get(error.reason) ?? error.message;
}

export const orders = new Orders();
