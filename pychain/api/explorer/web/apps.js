/** The client of one application: sending calls, and reading receipts, views and tables. */

import { bumpOf, fetchStatus } from "../js/api.js";
import { utf8 } from "./bytes.js";
import { CallError, MISC_ERROR, NOT_FOUND, NOT_READY, NodeError } from "./errors.js";
import { canonicalJson, isPlainObject, wellFormed } from "./json.js";
import { MAX_MEMO_BYTES } from "./payments.js";
import { Deadline, blockWaitS } from "./session.js";

const NAME = /^[a-z][a-z0-9_]{0,31}$/;
const PAGE_ROWS = 1_000;

export class App {
  #session;
  #payer;
  #path;
  #details = null;

  constructor(session, payer, name) {
    this.#session = session;
    this.#payer = payer;
    this.#path = `apps/${encodeURIComponent(name)}`;
    this.name = name;
  }

  /** Sends a call after a dry run, and returns its txid. Rejects with a CallError if the dry run refuses the call. */
  async send(action, args = {}) {
    return this.#payer.pay(...this.#prepare(action, args));
  }

  /** Signs a call after a dry run, for `sendPayment`. Only the explorer uses it. */
  async signNext(action, args) {
    return this.#payer.signNext(...this.#prepare(action, args));
  }

  /** Returns the payment that makes a call, and a function for its dry run. */
  #prepare(action, args) {
    const { address, key } = this.#session;
    if (!key) throw new TypeError("sending needs a key, and this browser has none");
    const memo = encodeCall(this.name, action, args);
    // The caller may change its object while the call waits for its turn.
    const params = { name: this.name, sender: address, action, arguments: structuredClone(args) };
    const dryRun = async () => succeeded(await new Deadline().repeat(() => this.#session.call("testappcall", params)));
    return [{ recipient: key.publicKey, amount: 0n, memo }, dryRun];
  }

  /**
   * Waits until a call or its fee bump has this many confirmations, and returns its receipt. Rejects with a CallError
   * if it has failed.
   */
  async wait(txid, { confirmations = 1, timeoutS = undefined } = {}) {
    if (timeoutS === undefined) {
      const status = new Deadline().repeat(() => this.#session.get("status"));
      timeoutS = blockWaitS(await status.catch((error) => Promise.reject(Object.assign(error, { txid }))));
    }
    const deadline = new Deadline(timeoutS);
    for (;;) {
      let receipt = null;
      try {
        receipt = (await this.receipt(txid)) ?? (await this.#receiptOfBump(txid));
      } catch (error) {
        // The node may be restarting, or the application may be rebuilding its tables.
        if ((error.isTransient || error.code === NOT_READY) && (await deadline.pause())) continue;
        throw Object.assign(error, { txid });
      }
      if (receipt !== null && receipt.confirmations >= confirmations) return succeeded(receipt);
      if (!(await deadline.pause())) {
        const state =
          receipt === null
            ? "is unknown to the node"
            : `has ${receipt.confirmations} of ${confirmations} confirmations`;
        throw new NodeError(MISC_ERROR, `after ${timeoutS} s, the transfer ${txid} ${state}`, { txid });
      }
    }
  }

  /** Returns the receipt of the fee bump that has replaced a call, or null. */
  async #receiptOfBump(txid) {
    const bump = bumpOf(await fetchStatus(this.#session, txid));
    return bump === null ? null : this.receipt(bump);
  }

  /** Returns the receipt of a call, whatever its status is, or null if the node knows no such call. */
  async receipt(txid) {
    try {
      return await this.#session.get(`${this.#path}/receipts/${encodeURIComponent(txid)}`);
    } catch (error) {
      if (error.code !== NOT_FOUND) throw error;
    }
    // An unknown application has the same error code, and must not look like a call that has not arrived yet.
    this.#details ??= await this.#session.get(this.#path);
    return null;
  }

  /** Returns the result of a view. */
  async view(name, args = {}) {
    checkArguments(args);
    const entries = Object.entries(args);
    const types = entries.some(([, value]) => typeof value === "string" || value === null)
      ? await this.#parametersOf(name)
      : null;
    const fields = entries.map(([argument, value]) => {
      // The node takes a `str` or an `Address` as it is, and reads any other parameter as JSON.
      const isText = types?.[argument] ? types[argument].type === "string" : typeof value === "string";
      if (isText && typeof value !== "string") throw new TypeError(`the argument ${argument} must be a string`);
      return [argument, isText ? wellFormed(value) : canonicalJson(value)];
    });
    return (await this.#session.get(`${this.#path}/views/${encodeURIComponent(name)}`, Object.fromEntries(fields)))
      .result;
  }

  /** Returns the schemas of a view's parameters by name, or null if this browser may read only public views. */
  async #parametersOf(view) {
    try {
      if (!this.#details?.views[view]) this.#details = await this.#session.get(this.#path);
      return this.#details.views[view]?.properties ?? null;
    } catch (error) {
      if (error.status === 401 || error.status === 403) return null;
      throw error;
    }
  }

  /** Returns all rows of a table in key order, each as [key, value]. They belong to one state of the table. */
  async rows(table) {
    const deadline = new Deadline();
    do {
      const rows = await this.#readTable(`${this.#path}/tables/${encodeURIComponent(table)}`);
      if (rows !== null) return rows;
    } while (await deadline.pause());
    throw new NodeError(
      MISC_ERROR,
      `the table "${table}" kept changing while it was read; read a part of it with a view`,
    );
  }

  /** Reads all pages of a table. Returns null if the table has changed between two of them. */
  async #readTable(path) {
    const pages = [await this.#session.get(path, { limit: PAGE_ROWS })];
    while (pages.at(-1).next !== null) {
      pages.push(await this.#session.get(path, { limit: PAGE_ROWS, after: pages.at(-1).next }));
      if (pages.at(-1).revision !== pages[0].revision) return null;
    }
    return pages.flatMap((page) => page.rows.map(({ key, value }) => [key, value]));
  }
}

/**
 * Returns the memo of a call. Throws a TypeError for an invalid value, and a CallError if no memo can hold the call.
 */
function encodeCall(app, action, args) {
  for (const name of [app, action]) {
    if (typeof name !== "string" || !NAME.test(name)) throw new CallError("refused", `"${name}" is not a valid name`);
  }
  checkArguments(args);
  const memo = utf8(`app:${app}.${action} ${canonicalJson(args)}`);
  if (memo.length > MAX_MEMO_BYTES) {
    throw new CallError("refused", `the call has ${memo.length} bytes, but at most ${MAX_MEMO_BYTES} fit in a memo`);
  }
  return memo;
}

function checkArguments(args) {
  if (!isPlainObject(args)) throw new TypeError("the arguments must be a plain object; use {} if there are none");
}

/** Returns a receipt, or throws a CallError if its call was refused or has failed. */
function succeeded(receipt) {
  if (receipt.status === "refused" || receipt.status === "failed")
    throw new CallError(receipt.status, receipt.reason ?? "");
  return receipt;
}
