/** One shown page: its listeners and requests end with it. */

import { get } from "./api.js";
import { patch } from "./dom.js";
import { identity } from "./identity.js";
import { failure } from "./parts.js";

/** The width that is assumed while the page has none, as in a tab that was never shown. */
const LEAST_PX = 280;
/** How often several resources are read to get a consistent set. If blocks arrive too fast, the last read is used. */
const TRIES = 3;
/** Seconds between polls for what has no event, such as a changed file. The second applies if a whole class polls. */
const POLL_S = 3,
  CROWDED_POLL_S = 30;
/** The wait before a refresh that has failed is repeated. */
const RETRY_MS = 3_000;
/** Longer than the node reuses its projection of a large mempool. */
const QUIET_MS = 3_000;

/** Calls `read` until `agree` accepts its results as consistent, and returns them. */
export async function agreeing(read, agree) {
  for (let left = TRIES; ; left -= 1) {
    const parts = await read();
    if (left === 1 || agree(parts)) return parts;
  }
}

/** Returns true for the error of a read that may succeed if it is repeated. */
export const mayPass = (error) => !error.status || error.status === 429 || error.status >= 500;

export class Page {
  #ended = new AbortController();
  #kinds = new Set();
  #root;

  /** `parameters` is the query of its address, and `name` and `part` are the segments after the view's name. */
  constructor(root, live, [name = "", part = ""], parameters) {
    this.#root = root;
    this.live = live;
    this.name = name;
    this.part = part;
    this.parameters = parameters;
    // The view adds its listeners right after this.
    queueMicrotask(() => this.#selectKinds());
  }

  get isEnded() {
    return this.#ended.signal.aborted;
  }

  #selectKinds() {
    if (!this.isEnded) this.live.select(this.#kinds);
  }

  /** The width for drawings, in pixels. */
  get width() {
    const { paddingLeft, paddingRight } = getComputedStyle(this.#root);
    return Math.max(LEAST_PX, this.#root.clientWidth - parseFloat(paddingLeft) - parseFloat(paddingRight));
  }

  /** Show a title and nodes, or update them. */
  show(title, ...nodes) {
    if (this.#ended.signal.aborted) return;
    document.title = [title, document.body.dataset.node, "pychain"].filter(Boolean).join(" · ");
    patch(this.#root, ...nodes);
  }

  /** Show in the corner the height that the page has, which may be a moment behind the last event. */
  at(height) {
    this.live.dispatchEvent(new CustomEvent("shown", { detail: { height } }));
  }

  /** Replaces this page with a search for its name, which is no whole hash. It may be the beginning of one. */
  searchInstead() {
    // Without `0x`, the search would take such digits for a height.
    const q = /^[1-9]\d*$/.test(this.name) ? `0x${this.name}` : this.name;
    location.replace(`#/search?${new URLSearchParams({ q })}`);
  }

  /** Reads a REST resource. The request is cancelled when the page ends. */
  get(path, parameters) {
    return get(path, parameters, this.#ended.signal).catch((error) => {
      if (error.isTransient && !this.isEnded) this.live.onNoAnswer();
      throw error;
    });
  }

  /** Like `get`, but returns null if the node hides the resource from this reader. */
  getUnlessHidden(path) {
    return this.get(path).catch((error) => (error.status === 403 ? null : Promise.reject(error)));
  }

  /** Like `get`, but an error of the node becomes the result {error}. It still throws if a login is needed. */
  getOrError(path, parameters) {
    return this.get(path, parameters).catch((error) =>
      error.status && error.status !== 401 ? { error } : Promise.reject(error),
    );
  }

  /** Call with the data of each event of these kinds. */
  on(kinds, listener) {
    for (const kind of kinds.split(" ")) {
      this.live.addEventListener(kind, (event) => listener(event.detail, kind), { signal: this.#ended.signal });
      this.#kinds.add(kind);
    }
    queueMicrotask(() => this.#selectKinds());
  }

  /** Call once whenever events of these kinds have ceased: for a cached answer, which may lack the last of them. */
  onQuiet(kinds, listener) {
    let timer = 0;
    const restart = () => {
      clearTimeout(timer);
      timer = setTimeout(() => this.isEnded || listener(), QUIET_MS);
    };
    this.on(kinds, restart);
    restart(); // An event may have come just before the page was opened.
  }

  /** Call when the width has changed. */
  onResize(redraw) {
    let width = this.#root.clientWidth;
    const observer = new ResizeObserver(() => {
      if (this.#root.clientWidth === width) return;
      width = this.#root.clientWidth;
      redraw();
    });
    observer.observe(this.#root);
    this.#ended.signal.addEventListener("abort", () => observer.disconnect());
  }

  /** Call at this interval (seconds) while the page is visible: for changes without an event. */
  every(seconds, tick) {
    const timer = setInterval(() => document.hidden || tick(), seconds * 1000);
    this.#ended.signal.addEventListener("abort", () => clearInterval(timer));
  }

  /** Like `every`, for a participant's page. It polls rarely if a whole class may have it open, unless `isUrgent()`. */
  poll(tick, isUrgent = () => false) {
    let lastMs = performance.now();
    this.every(POLL_S, () => {
      if (this.live.isCrowded && !isUrgent() && performance.now() - lastMs < 1_000 * CROWDED_POLL_S) return;
      lastMs = performance.now();
      tick();
    });
  }

  /**
   * Runs `load`, and returns a function that schedules it again. Runs never overlap, and are at least `gapMs` apart.
   * All calls during that time cause one more run. After a failure the page keeps its content, unless it is empty or
   * its subject no longer exists. A failure that may pass is repeated, because no further event may come.
   */
  refresher(load, gapMs = 400) {
    let running = false;
    let asked = false;
    let retry = 0;
    const run = async () => {
      if (running) {
        asked = true;
        return;
      }
      running = true;
      asked = false;
      const { node } = identity;
      try {
        await load();
      } catch (error) {
        // A refusal of the previous key means nothing, and the new key has already asked for another run.
        if (!this.isEnded && node === identity.node) this.#fail(error);
        clearTimeout(retry);
        if (mayPass(error)) retry = setTimeout(() => this.isEnded || this.live.state !== "live" || run(), RETRY_MS);
      }
      setTimeout(() => {
        running = false;
        if (asked && !this.#ended.signal.aborted) run();
      }, gapMs);
    };
    this.on("resync reload", run);
    run();
    return run;
  }

  end() {
    this.#ended.abort();
  }

  #fail(error) {
    if (error.isTransient) this.live.onNoAnswer();
    if (error.status === 401 && identity.isOn) {
      location.replace(`#/wallet?${new URLSearchParams({ next: location.hash.replace(/^#\/?/, "") })}`);
    } else if (error.status === 404 || !this.#root.hasChildNodes()) this.show("Not shown", failure(error));
  }
}
