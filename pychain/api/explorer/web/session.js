/** Requests to the node that served this module, and the login that they may need. */

import { parseJson } from "../js/json.js";
import { refusalOf, request } from "../js/requests.js";
import { encodeAddress } from "./address.js";
import { concat, fromHex, toHex, utf8 } from "./bytes.js";
import { MISC_ERROR, NodeError, unreachable } from "./errors.js";
import { canonicalJson } from "./json.js";

const ROOT = new URL("../", import.meta.url);
const LOGIN_DOMAIN = utf8("pychain/login/v1");
const REVOKED = /^unknown-sender: the account '([^']+)' was revoked/;
export const WAIT_S = 60;
const WAIT_BLOCKS = 15;
const FIRST_PAUSE_MS = 50;
const LONGEST_PAUSE_MS = 1_000;

/** Returns the default seconds to wait for a block, on the network of this node's status. */
export const blockWaitS = (status) => Math.max(WAIT_S, WAIT_BLOCKS * status.spacing);

/** The time left for an operation that repeats its requests. */
export class Deadline {
  #endMs;
  #wallEndMs;
  #pauseMs = FIRST_PAUSE_MS;

  constructor(seconds = WAIT_S) {
    this.#endMs = performance.now() + 1_000 * seconds;
    this.#wallEndMs = Date.now() + 1_000 * seconds;
  }

  /** The time left by the faster clock. One stops while a phone sleeps, and the other can be set back. */
  get #leftMs() {
    return Math.min(this.#endMs - performance.now(), this.#wallEndMs - Date.now());
  }

  get isOver() {
    return !(this.#leftMs > 0);
  }

  /** Waits before the next attempt, and returns true. Returns false if the time is over. */
  async pause() {
    if (this.isOver) return false;
    // The random part keeps tabs that have collided once from colliding again.
    await new Promise((resolve) =>
      setTimeout(resolve, Math.min(this.#leftMs, this.#pauseMs * (0.5 + Math.random() / 2))),
    );
    this.#pauseMs = Math.min(LONGEST_PAUSE_MS, 1.5 * this.#pauseMs);
    return true;
  }

  /** Returns the result of `request`, which is repeated while it fails for a transient reason and time is left. */
  async repeat(request) {
    for (;;) {
      try {
        return await request();
      } catch (error) {
        if (!error.isTransient || !(await this.pause())) throw error;
      }
    }
  }
}

export class Session {
  /** The network's address prefix, and the key's address and name. Each is null until a login has found it. */
  hrp = null;
  address = null;
  name = null;
  /** The name that the key had, if its last login was refused because it is revoked. */
  revokedName = null;
  #headers;
  #login = null;

  constructor(key, usePassword) {
    this.key = key;
    // With this header, a 401 does not make the browser ask for a password.
    this.#headers = usePassword ? {} : { Authorization: "Pychain" };
  }

  /** Returns a REST resource. Parameters that are null or undefined are left out. */
  async get(path, parameters = {}) {
    const given = Object.entries(parameters).filter(([, value]) => value !== null && value !== undefined);
    const query = given.length ? `${path.includes("?") ? "&" : "?"}${new URLSearchParams(given)}` : "";
    return readJson(await this.open(`api/v1/${path.replace(/^\/?(api\/v1\/)?/, "")}${query}`));
  }

  /** Calls a JSON-RPC method of /web/rpc, and returns its result. */
  async call(method, params, timeoutMs = undefined) {
    const response = await this.open("web/rpc", { body: { jsonrpc: "2.0", id: 1, method, params }, timeoutMs });
    const answer = readJson(response);
    if (answer?.id === 1 && "result" in answer) return answer.result;
    throw answer?.jsonrpc === "2.0" ? errorOf(response, null) : unreachable();
  }

  /** Sends a request, and returns its successful answer. After a 401, it logs in and repeats the request once. */
  async open(path, options = {}) {
    try {
      return await this.#fetch(path, options);
    } catch (error) {
      // A browser that sends a read-only user's password gets 403 for a call without a valid cookie.
      const needsLogin = error.status === 401 || (error.status === 403 && options.body !== undefined);
      if (!needsLogin || !this.key) throw error;
    }
    await this.logIn();
    return this.#fetch(path, options);
  }

  /** Signs the node's challenge to get a cookie. Requests that need a login at the same time share one. */
  logIn() {
    this.#login ??= this.#signChallenge().finally(() => (this.#login = null));
    return this.#login;
  }

  /** Logs in if there is a key. A key without a name is no error here, because reads may be open to everyone. */
  async tryLogIn() {
    try {
      if (this.key) await this.logIn();
    } catch (error) {
      if (error.reason !== "unknown-sender") throw error;
    }
  }

  async #signChallenge() {
    const { hrp, challenge } = readJson(await this.#fetch("web/login"));
    this.hrp = hrp;
    this.address = encodeAddress(hrp, this.key.publicKey);
    const signature = new Uint8Array(await this.key.sign(concat(LOGIN_DOMAIN, fromHex(challenge))));
    const body = { public_key: toHex(this.key.publicKey), signature: toHex(signature) };
    try {
      this.name = readJson(await this.#fetch("web/login", { body })).name;
      this.revokedName = null;
    } catch (error) {
      if (error.reason === "unknown-sender")
        Object.assign(this, { name: null, revokedName: REVOKED.exec(error.message)?.[1] ?? null });
      throw error;
    }
  }

  /** `options` are those of `request`. */
  async #fetch(path, { body = null, ...options } = {}) {
    const post = body && {
      method: "POST",
      body: canonicalJson(body),
      headers: { ...this.#headers, "Content-Type": "application/json" },
    };
    const answer = await request(new URL(path, ROOT), { headers: this.#headers, ...options, ...post }).catch(() =>
      Promise.reject(unreachable()),
    );
    if (answer.ok) return answer;
    throw errorOf(answer, answer.status);
  }
}

function readJson({ text }) {
  try {
    return parseJson(text);
  } catch {
    throw unreachable(); // The answer is not the node's.
  }
}

/** Returns the NodeError for an answer without a result. */
function errorOf(answer, status) {
  const refusal = refusalOf(answer);
  return refusal === null
    ? unreachable(status)
    : new NodeError(refusal.code ?? MISC_ERROR, refusal.message, { status });
}
