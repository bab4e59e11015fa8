/** Calls subscribers when the chain may have changed. All of them share one event stream. */

import { followEvents } from "../js/api.js";
import { HIDDEN_MS } from "../js/requests.js";

const RETRY_MS = 1_000;
/** The wait after the node has refused the stream, which only a new name or setting changes. */
const REFUSED_RETRY_MS = 10_000;

export class Changes {
  #session;
  #subscribers = new Set();
  #following = null;

  constructor(session) {
    this.#session = session;
  }

  /** Calls `callback` now and after each change. Returns a function that unsubscribes. */
  subscribe(callback) {
    const subscriber = { callback };
    this.#subscribers.add(subscriber);
    if (this.#following === null) {
      this.#following = new AbortController();
      this.#follow(this.#following.signal);
    }
    notify(subscriber);
    return () => {
      this.#subscribers.delete(subscriber);
      if (this.#subscribers.size > 0) return;
      this.#following?.abort();
      this.#following = null;
    };
  }

  /** Keeps a stream open until `ended` is aborted. */
  async #follow(ended) {
    for (let isFirst = true; !ended.aborted; isFirst = false) {
      let waitMs = RETRY_MS;
      try {
        if (!isFirst) await this.#session.tryLogIn();
        await this.#listen(ended);
      } catch (error) {
        if (error.status === 401 || error.status === 403) waitMs = REFUSED_RETRY_MS;
      }
      await new Promise((resolve) => setTimeout(resolve, waitMs));
      if (document.hidden)
        await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
  }

  /**
   * Reads one stream until it ends, and polls the tip while the stream does not open or other tabs have the streams.
   */
  async #listen(ended) {
    if (ended.aborted) return;
    const connection = new AbortController();
    const abort = () => connection.abort();
    ended.addEventListener("abort", abort, { signal: connection.signal });
    let shownMs = performance.now();
    const onAnswer = (hasChanged) => {
      if (hasChanged) this.#notifyAll();
      if (!document.hidden) shownMs = performance.now();
      else if (performance.now() - shownMs >= HIDDEN_MS) abort();
    };
    const onEvents = (events) => onAnswer(events.some(({ kind }) => kind === "tip" || kind === "reset"));
    let polledTip = null;
    const poll = async () => {
      const { tip } = await this.#session.get("status");
      onAnswer(tip !== polledTip);
      polledTip = tip;
    };
    const readStream = (options) => this.#session.open("api/v1/events?types=tip", options);
    try {
      // A block that came before the stream was open has no event.
      await followEvents(readStream, poll, { signal: connection.signal, onOpen: () => this.#notifyAll(), onEvents });
    } finally {
      abort();
    }
  }

  #notifyAll() {
    for (const subscriber of [...this.#subscribers]) {
      if (this.#subscribers.has(subscriber)) notify(subscriber);
    }
  }
}

/** Runs a subscriber's callback. Its exception is reported like an uncaught one, and stops nothing else. */
function notify({ callback }) {
  try {
    callback();
  } catch (error) {
    reportError(error);
  }
}
