/** The key of this browser, on a node that serves browsers. Other nodes have no client, and `isOn` is false. */

import { access } from "./api.js";

const PASSWORD_CHOICE = "pychain.password";
/** A request waits while a person types the password. */
const PASSWORD_TIMEOUT_MS = 120_000;
const RETRY_MS = 3_000;
const { web, needsPassword } = document.documentElement.dataset;

/** Dispatches `change` when the key, or the way to log in, has changed. */
class Identity extends EventTarget {
  isOn = web !== undefined;
  /** True if no key allows reading, because reads are not open and the network has no named accounts. */
  needsPassword = needsPassword !== undefined;
  /** The client's modules, as one object. */
  client = null;
  phrase = null;
  /** The client's node, which signs with the key. It is null without a usable key. */
  node = null;
  /** Why the stored key cannot be used, or null. */
  problem = null;
  /** True if the browser has refused to store the key, which then lasts until the page is closed. */
  isTemporary = false;
  usesPassword = false;
  /** The phrase of the latest change. `phrase` follows when its login has ended. */
  #wanted = null;
  #retry = 0;

  /** True if the key is fine, but its login has failed and is being repeated. */
  get isWaiting() {
    return this.problem?.name === "NodeError";
  }

  async load() {
    const modules = await Promise.all(
      ["pychain", "keys", "address", "payments"].map((name) => import(`../web/${name}.js`)),
    );
    this.client = Object.assign({}, ...modules);
    this.usesPassword = attempt(() => sessionStorage.getItem(PASSWORD_CHOICE)) === "yes";
    await this.#useStored();
    // Another tab has changed the key. This tab would otherwise log in again with a key that was forgotten.
    addEventListener("storage", (event) => [null, "pychain.key"].includes(event.key) && this.#useStored());
  }

  /** The present page on the node's HTTPS port, or null if the node has none. */
  get secureUrl() {
    if (!web) return null;
    return Object.assign(new URL(location.href), { protocol: "https", port: web });
  }

  /** Stores a phrase in place of any other, and signs with its key. Rejects if this browser cannot sign. */
  async adopt(phrase) {
    await this.client.keyFromPhrase(phrase);
    this.isTemporary = !attempt(() => {
      this.client.storePhrase(phrase);
      return true;
    });
    this.client.forgetLogin();
    this.#choosePassword(false);
    await this.#use(() => phrase);
  }

  async forget() {
    attempt(this.client.forgetKey);
    this.isTemporary = false;
    await this.#use(() => null);
  }

  /** With `wanted`, the browser asks for an API password at the next 401. */
  async usePassword(wanted) {
    this.client.forgetLogin();
    this.#choosePassword(wanted);
    await this.#use(() => this.phrase);
  }

  #choosePassword(wanted) {
    this.usesPassword = wanted;
    attempt(() => sessionStorage.setItem(PASSWORD_CHOICE, wanted ? "yes" : "no"));
  }

  #useStored() {
    return this.#use(this.client.storedPhrase);
  }

  /** Returns a key that stops signing when it is forgotten or replaced, so that no pending request logs in with it. */
  async #keyOf(phrase) {
    const { publicKey, sign } = await this.client.keyFromPhrase(phrase);
    const signIfWanted = async (bytes) => {
      if (phrase !== this.#wanted) throw new TypeError("this browser no longer has the key");
      return sign(bytes);
    };
    return { publicKey, sign: signIfWanted };
  }

  async #use(readPhrase) {
    let phrase = null,
      node = null,
      problem = null;
    clearTimeout(this.#retry);
    this.#wanted = null;
    try {
      this.#wanted = phrase = readPhrase();
      if (phrase !== null)
        node = await this.client.connect({ key: await this.#keyOf(phrase), usePassword: this.usesPassword });
    } catch (error) {
      problem = error;
    }
    if (phrase !== this.#wanted) return; // A later change has overtaken this one.
    // A login that is already signed still sets its cookie. `logIn` waits for such a login.
    if (phrase === null)
      this.node
        ?.logIn()
        .catch(() => {})
        .then(() => this.#wanted === null && this.client.forgetLogin());
    Object.assign(this, { phrase, node, problem });
    clearTimeout(this.#retry);
    if (this.isWaiting) this.#retry = setTimeout(() => this.#use(() => phrase), RETRY_MS);
    // With this header, a 401 does not make the browser ask for a password.
    access.headers = this.usesPassword ? {} : { Authorization: "Pychain" };
    access.timeoutMs = this.usesPassword ? PASSWORD_TIMEOUT_MS : undefined;
    // A 401 in spite of the dialog means that the person has cancelled it. It must not come back unasked.
    access.logIn = this.usesPassword ? () => this.usePassword(false) : node && (() => node.logIn());
    this.dispatchEvent(new Event("change"));
  }
}

/** Returns the result of a function that uses the browser's storage, or null if the browser denies that. */
function attempt(use) {
  try {
    return use();
  } catch {
    return null;
  }
}

export const identity = new Identity();
