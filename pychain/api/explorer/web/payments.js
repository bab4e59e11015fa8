/**
 * Sending transfers, so that each payment is made exactly once.
 *
 * Equal payments from two tabs have the same bytes, so the bytes cannot identify a payment. A random idempotency key
 * does, and the node accepts at most one transfer for each key. Three rules follow:
 *
 * - After a lost answer, only the same bytes and key are sent again.
 * - A payment is signed again only after the node has answered that it does not have this key's transfer.
 * - Neither happens after the deadline, because the node forgets a key after an hour, and a phone may sleep for longer.
 *
 * A payment that the page stores is made at most once without a key, because a chain holds its sequence only once.
 */

import { bumpOf, fetchStatus } from "../js/api.js";
import { encodeAddress } from "./address.js";
import { concat, fromHex, littleEndian, randomBytes, sha256, toHex, utf8 } from "./bytes.js";
import { ALREADY_MINED, NOT_READY, VERIFY_REJECTED, NodeError } from "./errors.js";
import { Deadline, blockWaitS } from "./session.js";

export const MAX_MEMO_BYTES = 512;
export const MAX_AMOUNT = 2n ** 64n - 1n;
const TRANSFER_TYPE = 1;
const TRANSFER_BYTES = 155;
const SIGNING_DOMAIN = utf8("pychain/transfer/v1");
const IDEMPOTENCY_KEY_BYTES = 16;
/** An answer that takes longer than this counts as lost. */
const ATTEMPT_MS = 10_000;
/** The wait is short and happens once for each outage, because a node that stays cut off must remain usable. */
const OUTAGE_WAIT_S = 10;
const ALREADY_KNOWN = "txn-already-known";
const SEQUENCE_TAKEN = ["sequence-pending", "bad-tx-sequence-used"];
const SEQUENCE_GAP = "bad-tx-sequence-gap";
const DROPPED = "txn-dropped";
const NO_ROOM = ["too-many-pending", "mempool-full"];
const BAD_FEE = ["min-relay-fee-not-met", "max-fee-exceeded"];
const HISTORY_PAGE = 100;
/** In base units per kilobyte. A node refuses a higher rate as a likely mistake. */
const MAX_FEE_RATE = 10_000_000n;
/** What helps against each refusal that does not end by itself, by its reason. */
const REMEDIES = new Map([
  ["bad-tx-balance", "Fund the account, and send the payment again"],
  ["min-relay-fee-not-met", "Sign the same payment again with that sequence"],
  ["max-fee-exceeded", "Sign the same payment again with that sequence"],
  ["bad-tx-signature", "Check that the node is on the payment's network, and sign it again with that sequence"],
  ["tx-size", "Send the payment again if the network's blocks become larger"],
  ["unsafe-recipient", "No node accepts the payment"],
  ["bad-tx-amount-overflow", "No node accepts the payment"],
]);

/** Returns the fee in base units, as a BigInt, for a memo of this length at the rate in the node's status. */
export function feeFor(memoBytes, status) {
  return (BigInt(TRANSFER_BYTES + memoBytes) * BigInt(status.mempool.mempoolminfee) + 999n) / 1_000n;
}

/** Returns the error of a stored payment, with advice if the refusal holds up the account's later payments. */
export function adviseOnRefusal(error, hex) {
  if (!REMEDIES.has(error.reason)) return error;
  const sequence = new DataView(fromHex(hex).buffer).getBigUint64(33, true);
  const advice =
    `The account's later payments wait for the sequence ${sequence}. ${REMEDIES.get(error.reason)}. To give it up, ` +
    `pay 0 to the account itself with the sequence ${sequence}, and pay the order anew only after that transfer is ` +
    "confirmed";
  return new NodeError(error.code, `${error.message}. ${advice}`, { status: error.status });
}

/** Returns the txid of a pending or mined transfer that differs from a signed one only in its fee, or null. */
async function findSamePayment(session, hrp, hex) {
  const { sender, sequence, recipient, amount, fee, memo } = decodeTransfer(hrp, fromHex(hex));
  const sequenceOf = async ({ txid }) => BigInt((await session.get(`tx/${txid}`)).sequence);
  // A fee bump may have taken its extra fee from the amount.
  const hasSameAmount = (other) =>
    BigInt(other.amount) === amount || BigInt(other.amount) + BigInt(other.fee) === amount + fee;
  let before = null;
  do {
    const page = await session.get(`account/${sender}/history`, { before, limit: HISTORY_PAGE, include_pending: true });
    const sent = page.transactions.filter(({ direction }) => direction === "out" || direction === "self");
    for (const other of sent) {
      const isSame = (other.counterparty ?? sender) === recipient && other.memo === memo && hasSameAmount(other);
      if (isSame && (await sequenceOf(other)) === sequence) return other.txid;
    }
    const oldest = sent.at(-1);
    if (oldest?.confirmations > 0 && (await sequenceOf(oldest)) <= sequence) return null;
    before = page.next;
  } while (before !== null);
  return null;
}

/** Returns the fields of a transfer that the node has accepted as well-formed, as the API shows them. */
function decodeTransfer(hrp, raw) {
  const view = new DataView(raw.buffer);
  return {
    sender: encodeAddress(hrp, raw.subarray(1, 33)),
    sequence: view.getBigUint64(33, true),
    recipient: encodeAddress(hrp, raw.subarray(41, 73)),
    amount: view.getBigUint64(73, true),
    fee: view.getBigUint64(81, true),
    memo: toHex(raw.subarray(91, 91 + view.getUint16(89, true))),
  };
}

export class Payer {
  #session;
  #queue = Promise.resolve();
  /** The name of the node's latest outage, and the time to wait for its end. All payments share it. */
  #outage = { name: null, wait: null };

  constructor(session) {
    this.#session = session;
  }

  /**
   * Sends a payment after all earlier ones, and returns its txid.
   *
   * payment: `recipient` (a public key), `amount` and `memo` (bytes).
   * check: runs before anything is signed, and may throw.
   */
  pay(payment, check = () => {}) {
    const sent = this.#queue.then(() => this.#send(payment, check));
    this.#queue = sent.catch(() => {});
    return sent;
  }

  /** Signs a payment with this sequence, and sends nothing. */
  async signPayment(payment, sequence) {
    const status = await this.#session.get("status");
    const fee = feeFor(payment.memo.length, status);
    return { ...(await this.#sign(payment, sequence, fee, status)), sequence, fee };
  }

  /**
   * Signs a payment with the account's next sequence, and sends nothing. The result also has the `genesis` of its
   * chain.
   *
   * check: as in `pay`.
   */
  async signNext(payment, check = () => {}) {
    const status = await this.#waitForSync(await this.#session.get("status"), new Deadline());
    await check();
    const { pending_sequence: sequence } = await this.#session.get(`account/${this.#session.address}`);
    const fee = feeFor(payment.memo.length, status);
    return { ...(await this.#sign(payment, sequence, fee, status)), sequence, fee, genesis: status.genesis };
  }

  /**
   * Sends a signed payment unless the node has it, and returns the txid of the transfer that makes the payment.
   *
   * key: an idempotency key, or null. With a key, the same bytes from another caller do not count as this payment.
   * check: runs before each attempt, and may throw. Its error counts like a refusal by the node.
   */
  async sendPayment(hex, key = null, check = () => {}) {
    const txid = await txidOf(fromHex(hex));
    const deadline = new Deadline();
    const { hrp } = await this.#waitForSync(await this.#session.get("status"), deadline);
    const attempt = async () => {
      await check();
      return this.#session.call("sendnewtransaction", { hex, idempotency_key: key }, ATTEMPT_MS);
    };
    for (;;) {
      try {
        return await deadline.repeat(attempt);
      } catch (error) {
        if (key !== null && isSequenceTaken(error)) throw error;
        if (error.code === ALREADY_MINED) return txid;
        if (error.isTransient) {
          throw new NodeError(error.code ?? null, error.message, { status: error.status, txid, hex });
        }
        const known = await deadline.repeat(() => fetchStatus(this.#session, txid));
        if (known.status === "pending" || known.status === "mined") return txid;
        // The node compares two transfers only if it has seen both. It checks the fee before the sequence.
        const mustSearch = known.status === "unknown" && (isSequenceTaken(error) || BAD_FEE.includes(error.reason));
        const other = mustSearch
          ? await deadline.repeat(() => findSamePayment(this.#session, hrp, hex))
          : bumpOf(known);
        if (other !== null) return other;
        if (!NO_ROOM.includes(error.reason) || !(await deadline.pause())) throw error;
      }
    }
  }

  /** Throws if the transfer that the node has remembered under a key was lost while the client waited for an answer. */
  async #requireNotLost(txid) {
    const found = await new Deadline()
      .repeat(() => fetchStatus(this.#session, txid))
      .catch((error) =>
        Promise.reject(new NodeError(error.code ?? null, error.message, { status: error.status, txid })),
      );
    if (found.status !== "dropped" || bumpOf(found) !== null) return;
    throw new NodeError(
      VERIFY_REJECTED,
      `the node has accepted the transfer ${txid}, but has dropped it since (${found.reason})`,
      { txid },
    );
  }

  async #send(payment, check) {
    // The first request is not repeated, so that a person sees at once that the node is off.
    let status = await this.#waitForSync(await this.#session.get("status"), new Deadline());
    await check();
    let deadline = new Deadline();
    const roomDeadline = new Deadline(blockWaitS(status));
    const key = toHex(randomBytes(IDEMPOTENCY_KEY_BYTES));
    for (let gaps = 0, extraFee = 0n; ;) {
      const account = await deadline.repeat(() => this.#session.get(`account/${this.#session.address}`));
      const transfer = await this.#sign(
        payment,
        account.pending_sequence,
        feeFor(payment.memo.length, status) + extraFee,
        status,
      );
      try {
        const { txid, isRepeated } = await this.#deliver(transfer, key);
        if (isRepeated) await this.#requireNotLost(txid);
        return txid;
      } catch (error) {
        // An earlier, equal payment was dropped. Another fee gives this one a txid of its own.
        if (error.reason === DROPPED) extraFee += 1n;
        // A gap is worth one more attempt, because a reorganisation may have lowered the sequence just now.
        const needsRoom = NO_ROOM.includes(error.reason);
        const mayPass = needsNewSignature(error) || needsRoom || (error.reason === SEQUENCE_GAP && gaps++ === 0);
        if (!mayPass || error.txid !== null || !(await (needsRoom ? roomDeadline : deadline).pause())) throw error;
        if (needsRoom) deadline = new Deadline(); // the wait for a block does not use up the time for other failures
      }
      status = await this.#waitForSync(await deadline.repeat(() => this.#session.get("status")), deadline);
    }
  }

  /**
   * Returns a status in which the node has caught up with its peers. Before that, it may report an outdated sequence.
   */
  async #waitForSync(status, deadline) {
    while (status.sync.behind || this.#shouldWaitFor(status.peer_outage)) {
      if (!(await deadline.pause())) {
        if (!status.sync.behind) break;
        throw new NodeError(
          NOT_READY,
          `the node is still syncing, at block ${status.sync.blocks} of ${status.sync.headers}; try again later`,
        );
      }
      status = await deadline.repeat(() => this.#session.get("status"));
    }
    return status;
  }

  /** Returns true if the node has an outage with this name, and the time to wait for it is not over. */
  #shouldWaitFor(name) {
    if (typeof name !== "string") return false;
    if (name !== this.#outage.name) this.#outage = { name, wait: new Deadline(OUTAGE_WAIT_S) };
    return !this.#outage.wait.isOver;
  }

  async #sign({ recipient, amount, memo }, sequence, fee, { genesis, mempool }) {
    if (amount + fee > MAX_AMOUNT) throw new TypeError("amount and fee together are more than an account can hold");
    const size = TRANSFER_BYTES + memo.length;
    if (size > mempool.max_transfer_bytes)
      throw new NodeError(
        VERIFY_REJECTED,
        `tx-size: the transfer would have ${size} bytes, but a block has room for ${mempool.max_transfer_bytes}`,
      );
    if ((fee * 1_000n) / BigInt(size) > MAX_FEE_RATE)
      throw new NodeError(
        VERIFY_REJECTED,
        `max-fee-exceeded: the node needs a fee of ${fee} base units now, which is a likely mistake; try again later`,
      );
    const { key } = this.#session;
    const numbers = concat(littleEndian(amount, 8), littleEndian(fee, 8), littleEndian(memo.length, 2));
    const body = concat([TRANSFER_TYPE], key.publicKey, littleEndian(sequence, 8), recipient, numbers, memo);
    // The API shows hashes with their bytes reversed.
    const signature = await key.sign(concat(SIGNING_DOMAIN, fromHex(genesis).reverse(), body));
    const raw = concat(body, new Uint8Array(signature));
    return { hex: toHex(raw), txid: await txidOf(raw) };
  }

  /** Submits a transfer until the node answers. An error has the txid if the node may have the transfer. */
  async #deliver({ hex, txid }, key) {
    const deadline = new Deadline();
    let isInDoubt = false;
    for (;;) {
      try {
        const accepted = await this.#session.call(
          "sendnewtransaction",
          { hex, idempotency_key: key, refuse_dropped: true },
          ATTEMPT_MS,
        );
        return { txid: accepted, isRepeated: isInDoubt };
      } catch (error) {
        // The node has these bytes but no key for them, for example because it got them back from a peer.
        if (isInDoubt && error.reason === ALREADY_KNOWN) return { txid, isRepeated: false };
        if (needsNewSignature(error) && !(isInDoubt && deadline.isOver)) throw error;
        isInDoubt ||= error.isTransient && error.status !== 429;
        const isWorthRepeating = error.isTransient || (isInDoubt && [...NO_ROOM, "bad-login"].includes(error.reason));
        if (isWorthRepeating && (await deadline.pause()) && !deadline.isOver) continue;
        if (!isInDoubt) throw error;
        const advice = `the node may have the transfer ${txid}, so repeat it only with sendPayment(error.hex)`;
        throw new NodeError(error.code ?? null, `${error.message}; ${advice}`, { status: error.status, txid, hex });
      }
    }
  }
}

async function txidOf(raw) {
  return toHex((await sha256(await sha256(raw))).reverse());
}

/**
 * Returns true if the node has answered a request with an idempotency key that another caller's transfer has the
 * sequence.
 */
export function isSequenceTaken(error) {
  return error.code === ALREADY_MINED || SEQUENCE_TAKEN.includes(error.reason);
}

/** Returns true if the node has answered that another caller's transfer has the sequence, or had the same bytes. */
function needsNewSignature(error) {
  return isSequenceTaken(error) || [ALREADY_KNOWN, DROPPED].includes(error.reason);
}
