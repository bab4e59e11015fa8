/** The client's errors, and the JSON-RPC error codes that it acts on. */

export const MISC_ERROR = -1;
export const NOT_FOUND = -5;
export const NOT_READY = -10;
export const VERIFY_REJECTED = -26;
export const ALREADY_MINED = -27;
const INTERNAL_ERROR = -32603;
const STOPPING = /^(stopping|the node (is stopping|has stopped|stopped before it answered))$/;

/**
 * The node has refused a request, or is unreachable.
 *
 * code: the JSON-RPC error code, or null if there was no answer.
 * status: the HTTP status, or null.
 * txid: null, unless a transfer may have been sent. It can still arrive later, so do not make a new payment.
 * hex: that transfer, if it may be unsent. Give it to `sendPayment`, which cannot pay twice.
 */
export class NodeError extends Error {
  name = "NodeError";

  constructor(code, message, { status = null, txid = null, hex = null } = {}) {
    super(message);
    Object.assign(this, { code, status, txid, hex });
  }

  /** The message up to its first colon. For a refused transfer this is a word such as `too-many-pending`. */
  get reason() {
    return this.message.split(":")[0];
  }

  /** True if the node may or may not have executed the request, so that the same request is worth repeating. */
  get isTransient() {
    return this.code === null || this.code === INTERNAL_ERROR || this.status === 429 || STOPPING.test(this.reason);
  }
}

/** An application has refused a call, or the call has failed. `status` is `refused` or `failed`. */
export class CallError extends Error {
  name = "CallError";

  constructor(status, reason) {
    super(`${status}: ${reason}`);
    Object.assign(this, { status, reason });
  }
}

/** Returns the error for a request without an answer. A page cannot see that the browser distrusts the node again. */
export function unreachable(status = null) {
  return new NodeError(null, "the node does not answer. Check your connection, and reload the page", { status });
}
