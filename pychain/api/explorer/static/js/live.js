/**
 * The node's events, live: one event stream for all pages.
 *
 * Dispatches the node's own kinds (`tip`, `reorg`, `tx`, `peer`) with their data in `detail`; `resync` if events
 * may have been missed, so that pages must reload their data; `state` when it changes.
 */

import { get } from "./api.js";
import { identity } from "./identity.js";

const KINDS = ["tip", "reorg", "tx", "peer"];
const RETRY_MS = 3_000;
/** How long a hidden page keeps its stream: a browser has six connections per host for all of its tabs. */
const HIDDEN_MS = 60_000;

export class Live extends EventTarget {
  /** `connecting`, `live`, `away`, or `locked` if this browser has no login that allows reading. */
  state = "connecting";
  #source = null;
  #timer = 0;
  #attempt = 0;

  open() {
    document.addEventListener("visibilitychange", () => this.#onVisibilityChange());
    // A page in the back/forward cache keeps no connection.
    addEventListener("pagehide", () => this.#close());
    addEventListener("pageshow", (event) => event.persisted && this.#connect());
    identity.addEventListener("change", () => this.#connect());
    this.#connect();
  }

  #close() {
    clearTimeout(this.#timer);
    this.#source?.close();
    this.#attempt += 1;
  }

  async #connect() {
    this.#close();
    if (identity.isOn) {
      // A stream cannot send the header that prevents a password dialog, so another request logs in first.
      const attempt = this.#attempt;
      const error = await get("status").then(() => null, (failure) => failure);
      if (attempt !== this.#attempt) return;
      if (error) return this.#retry(error.status === 401 ? "locked" : "away");
    }
    const source = new EventSource("api/v1/events");
    this.#source = source;
    source.onopen = () => {
      const missed = this.state !== "live";
      this.#setState("live");
      if (missed) this.#dispatch("resync");
    };
    source.onerror = () => {
      // The browser retries by itself after a broken connection, but not after an answer that is not a stream.
      if (identity.isOn || source.readyState === EventSource.CLOSED) this.#retry("away");
      else this.#setState("away");
    };
    source.addEventListener("reset", () => this.#dispatch("resync"));
    for (const kind of KINDS) source.addEventListener(kind, (event) => this.#dispatch(kind, JSON.parse(event.data)));
  }

  #retry(state) {
    this.#close();
    this.#setState(state);
    // Without a key, only a change of the identity can unlock the node.
    if (state !== "locked" || identity.node) this.#timer = setTimeout(() => this.#connect(), RETRY_MS);
  }

  #onVisibilityChange() {
    clearTimeout(this.#timer);
    if (document.hidden) {
      this.#timer = setTimeout(() => this.#close(), HIDDEN_MS);
    } else if (this.#source?.readyState !== EventSource.OPEN) {
      this.#setState("connecting");
      this.#connect();
    }
  }

  #setState(state) {
    if (state === this.state) return;
    this.state = state;
    this.#dispatch("state");
  }

  #dispatch(kind, detail = null) {
    this.dispatchEvent(new CustomEvent(kind, { detail }));
  }
}
