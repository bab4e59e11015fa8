/**
 * The node's events, live: one event stream for all pages.
 *
 * Dispatches the node's own kinds (`tip`, `reorg`, `tx`, `peer`) with their data in `detail`; `resync` if events
 * may have been missed, so that pages must reload their data; `state` when it changes.
 */

const KINDS = ["tip", "reorg", "tx", "peer"];
const RETRY_MS = 3_000;
/** How long a hidden page keeps its stream: a browser has six connections per host for all of its tabs. */
const HIDDEN_MS = 60_000;

export class Live extends EventTarget {
  /** `connecting`, `live` or `away`. */
  state = "connecting";
  #source = null;
  #timer = 0;

  open() {
    document.addEventListener("visibilitychange", () => this.#onVisibilityChange());
    // A page in the back/forward cache keeps no connection.
    addEventListener("pagehide", () => this.#source.close());
    addEventListener("pageshow", (event) => event.persisted && this.#connect());
    this.#connect();
  }

  #connect() {
    clearTimeout(this.#timer);
    this.#source?.close();
    const source = new EventSource("api/v1/events");
    this.#source = source;
    source.onopen = () => {
      const missed = this.state !== "live";
      this.#setState("live");
      if (missed) this.#dispatch("resync");
    };
    source.onerror = () => {
      this.#setState("away");
      // The browser retries by itself after a broken connection, but not after an answer that is not a stream.
      if (source.readyState === EventSource.CLOSED) this.#timer = setTimeout(() => this.#connect(), RETRY_MS);
    };
    source.addEventListener("reset", () => this.#dispatch("resync"));
    for (const kind of KINDS) source.addEventListener(kind, (event) => this.#dispatch(kind, JSON.parse(event.data)));
  }

  #onVisibilityChange() {
    clearTimeout(this.#timer);
    if (document.hidden) {
      this.#timer = setTimeout(() => this.#source.close(), HIDDEN_MS);
    } else if (this.#source.readyState !== EventSource.OPEN) {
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
