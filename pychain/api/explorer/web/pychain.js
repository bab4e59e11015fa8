/**
 * The JavaScript client of a pychain node, which serves it with `--web`.
 *
 *     import { connect } from "../web/pychain.js";
 *     const node = await connect();
 *     const txid = await node.app("ballot").send("vote", { poll: "lunch", option: "soup" });
 *
 * The key stays in the browser, and the node receives only signatures.
 */

import { fetchStatus } from "../js/api.js";
import { decodeAddress } from "./address.js";
import { App } from "./apps.js";
import { utf8 } from "./bytes.js";
import { Changes } from "./changes.js";
import { toInteger, wellFormed } from "./json.js";
import { keyFromPhrase, storedPhrase } from "./keys.js";
import { MAX_AMOUNT, MAX_MEMO_BYTES, Payer, adviseOnRefusal, feeFor } from "./payments.js";
import { isSafeKey } from "./public_key.js";
import { Session } from "./session.js";

export { CallError, NodeError } from "./errors.js";
export { devKey, keyFromPhrase } from "./keys.js";

/**
 * Returns the node that served this module.
 *
 * key: the key that signs. It defaults to the stored key. With null, or without a stored key, the node can only read.
 * usePassword: lets the browser ask for an API password, and send it, in place of a login with the key.
 */
export async function connect({ key, usePassword = false } = {}) {
  const session = new Session(key === undefined ? await storedKey() : key, usePassword);
  await session.tryLogIn();
  return new Node(session);
}

/**
 * Returns the stored key, or null. The key stops signing, and so logging in, when another tab forgets or replaces it.
 */
async function storedKey() {
  const phrase = storedPhrase();
  if (phrase === null) return null;
  const { publicKey, sign } = await keyFromPhrase(phrase);
  const signIfStored = async (bytes) => {
    if (storedPhrase() !== phrase) throw new TypeError("this browser no longer stores the page's key; reload the page");
    return sign(bytes);
  };
  return { publicKey, sign: signIfStored };
}

class Node {
  #session;
  #payer;
  #changes;

  constructor(session) {
    this.#session = session;
    this.#payer = new Payer(session);
    this.#changes = new Changes(session);
  }

  /** The key's address, or null without a key. */
  get address() {
    return this.#session.address;
  }

  /** The name of the key's account, or null if it has none. */
  get name() {
    return this.#session.name;
  }

  /** The name that the key had if it is revoked, and otherwise null. Only the explorer uses it. */
  get revokedName() {
    return this.#session.revokedName;
  }

  /** Returns a REST resource, such as `get("blocks", { limit: 5 })`. */
  get(path, parameters = {}) {
    return this.#session.get(path, parameters);
  }

  /** Pays `amount` base units to the address `to`, exactly once, and returns the txid. `memo` is a string or bytes. */
  async pay(to, amount, { memo = "" } = {}) {
    return this.#payer.pay(this.#payment(to, amount, memo));
  }

  /** Signs a payment with this sequence, and returns its `txid`, `hex`, `sequence` and `fee`. Nothing is sent. */
  async signPayment(to, amount, { sequence, memo = "" } = {}) {
    const number = toInteger(sequence, "the sequence");
    if (number < 0n || number >= MAX_AMOUNT) throw new TypeError(`the sequence must be 0 to 2^64 - 2, not ${number}`);
    return this.#payer.signPayment(this.#payment(to, amount, memo), number);
  }

  /** Like `signPayment`, with the account's next sequence. Only the explorer uses it. */
  async signNext(to, amount, { memo = "" } = {}) {
    return this.#payer.signNext(this.#payment(to, amount, memo));
  }

  /** Sends the `hex` of a signed payment, unless it is pending or mined already, and returns the txid. */
  async sendPayment(hex) {
    if (typeof hex !== "string" || !/^([0-9a-f]{2})+$/i.test(hex))
      throw new TypeError("sendPayment takes the `hex` of a signed payment");
    return this.#payer.sendPayment(hex).catch((error) => Promise.reject(adviseOnRefusal(error, hex)));
  }

  /**
   * Like `sendPayment`, under an idempotency key or null, and with a `check` before each attempt. Only the explorer
   * uses it.
   */
  sendOrder(hex, key, check) {
    return this.#payer.sendPayment(hex, key, check);
  }

  /** Returns whether a transfer is pending, mined, dropped or unknown. */
  transferStatus(txid) {
    return fetchStatus(this.#session, txid);
  }

  #payment(to, amount, memo) {
    if (!this.#session.key) throw new TypeError("paying needs a key, and this browser has none");
    const units = toInteger(amount, "the amount in base units");
    if (units < 0n || units > MAX_AMOUNT)
      throw new TypeError(`the amount must be 0 to 2^64 - 1 base units, not ${units}`);
    const recipient = decodeAddress(this.#session.hrp, to);
    if (!isSafeKey(recipient))
      throw new TypeError("the address holds no safe public key: anyone, or no one, could spend what is paid there");
    return { recipient, amount: units, memo: memoBytes(memo) };
  }

  /** Returns the fee in base units, as a BigInt, that a payment with this memo would have now. */
  async fee({ memo = "" } = {}) {
    return feeFor(memoBytes(memo).length, await this.get("status"));
  }

  /** Calls `callback` at once, and after each new tip or (re)connection. Returns a function that unsubscribes. */
  onChange(callback) {
    return this.#changes.subscribe(callback);
  }

  /** Returns the client of an application. */
  app(name) {
    return new App(this.#session, this.#payer, name);
  }

  /** Renews the login, which a page needs only before it makes requests of its own. */
  logIn() {
    return this.#session.tryLogIn();
  }
}

/** Returns a copy of a memo as bytes. Throws a TypeError if it has another type, or is too long. */
function memoBytes(memo) {
  let bytes;
  if (typeof memo === "string") bytes = utf8(wellFormed(memo));
  else if (memo instanceof Uint8Array) bytes = memo.slice();
  else if (memo instanceof ArrayBuffer) bytes = new Uint8Array(memo.slice(0));
  else throw new TypeError("a memo must be a string, a Uint8Array or an ArrayBuffer");
  if (bytes.length > MAX_MEMO_BYTES)
    throw new TypeError(`the memo has ${bytes.length} bytes, but at most ${MAX_MEMO_BYTES} are allowed`);
  return bytes;
}
