/**
 * The node's events, live: one event stream for all pages.
 *
 * Dispatches the node's own kinds (`tip`, `reorg`, `tx`, `peer`) with their data in `detail`, and these:
 *
 * - `change` after a `tip` that may have changed an application or a name. Most blocks of a class are empty.
 * - `manifest` after a `tip` that shows a new manifest, which has the names and the published applications.
 * - `resync` if events may have been missed, so that pages must reload their data.
 * - `state` when it changes.
 *
 * Behind a proxy that buffers the stream, or while other tabs have the streams, the status is polled. A change then
 * causes a `resync`, and a `tip` with only `height` if the tip is new.
 */

import { followEvents, get, read } from "./api.js";
import { identity } from "./identity.js";
import { parseJson } from "./json.js";
import { HIDDEN_MS } from "./requests.js";

const RETRY_MS = 3_000;
/** The kinds that every page gets. The others are so frequent that only a page that shows them asks for them. */
const BASIC_KINDS = ["tip", "reorg"],
  FREQUENT_KINDS = ["tx", "peer"];

export class Live extends EventTarget {
  /** `connecting`, `live`, `away`, or `locked` if this browser has no login that allows reading. */
  state = "connecting";
  /**
   * The node's status when the stream was opened or at the latest poll, or null before that. Only its tip follows the
   * events.
   */
  status = null;
  /** Counts the events after which an application may have other data. */
  changes = 0;
  /** When the latest block arrived, as `Date.now()` counts. */
  tipMs = 0;
  #types = BASIC_KINDS.join();
  #connection = null;
  /** True while a stream or the polls keep the pages current. */
  #isOpen = false;
  /** True if the last attempt to open a stream has failed although the node answers. */
  #isPolling = false;
  #timer = 0;
  #manifestSerial = null;

  /** True on a node that may serve a whole class. Pages then poll rarely, because each poll is made by every phone. */
  get isCrowded() {
    return identity.isOn && !this.status?.dev;
  }

  open() {
    document.addEventListener("visibilitychange", () => this.#onVisibilityChange());
    // A page in the back/forward cache keeps no connection.
    addEventListener("pagehide", () => this.#close());
    addEventListener("pageshow", (event) => event.persisted && this.#connect());
    identity.addEventListener("change", () => this.#connect());
    this.#connect();
  }

  /** Makes the stream carry the frequent kinds only if `kinds` has one of them. */
  select(kinds) {
    const types = [...BASIC_KINDS, ...(FREQUENT_KINDS.some((kind) => kinds.has(kind)) ? FREQUENT_KINDS : [])].join();
    if (types === this.#types) return;
    this.#types = types;
    if (this.#connection !== null) this.#connect();
  }

  /** Returns the status of the present connection, or else reads it. */
  async readStatus() {
    return this.#isOpen ? this.status : get("status");
  }

  /**
   * Reports that a request got no answer. A browser without a stream has no other way to notice that. An open stream
   * proves nothing either, because it survives a new certificate that makes all further connections fail.
   */
  onNoAnswer() {
    if (this.state === "locked") this.#reconnect();
    else if (this.#isOpen) get("status").catch((error) => error.isTransient && this.#isOpen && this.#reconnect());
  }

  #reconnect() {
    this.#setState("away");
    this.#connect();
  }

  #close() {
    clearTimeout(this.#timer);
    this.#connection?.abort();
    this.#connection = null;
    this.#isOpen = false;
  }

  async #connect() {
    this.#close();
    this.#connection = new AbortController();
    const { signal } = this.#connection;
    let state = "away";
    try {
      await this.#follow(signal);
    } catch (error) {
      if (identity.isOn && error.status === 401) state = "locked";
    }
    if (signal.aborted) return;
    this.#close();
    this.#setState(state);
    // Without a key, only a change of the identity can unlock the node.
    if (state !== "locked" || identity.node) this.#timer = setTimeout(() => this.#connect(), RETRY_MS);
  }

  /** Keeps the pages current until the connection fails or `signal` is aborted. */
  async #follow(signal) {
    const getStatus = () => get("status", {}, signal);
    // This read may have to wait for a login, for which a stream has no time.
    const first = await getStatus();
    // This stream will probably fail too, so the pages do not wait for it.
    if (this.#isPolling) this.#onOpen(first);
    const poll = async () => {
      const status = await getStatus();
      this.#isPolling = true;
      if (this.#isOpen) this.#onPoll(status);
      else this.#onOpen(status);
    };
    // No event reports what has happened before the stream opened. So the status is read then, and the events wait for
    // it.
    await new Promise((resolve, reject) => {
      let queue = Promise.resolve();
      const enqueue = (step) => {
        queue = queue.then(() => signal.aborted || step());
        queue.catch(reject);
      };
      const onOpen = () =>
        enqueue(async () => {
          const status = await getStatus();
          this.#isPolling = false;
          this.#onOpen(status);
        });
      const onEvents = (events) =>
        enqueue(() => {
          for (const event of events) this.#onEvent(event);
        });
      followEvents((options) => read(`events?types=${this.#types}`, options), poll, { signal, onOpen, onEvents }).then(
        resolve,
        reject,
      );
    });
  }

  #onPoll(status) {
    const hasNewTip = status.tip !== this.status.tip;
    const hasChanged = this.#summarise(status) !== this.#summarise(this.status);
    this.status = status;
    if (hasNewTip) this.tipMs = Date.now();
    if (hasChanged) this.#resync();
    if (hasNewTip) this.#dispatch("tip", { height: status.height });
  }

  /** Returns the parts of a status whose changes the stream would report, as text. */
  #summarise({ tip, manifest_serial: serial, mempool, peers }) {
    const frequent =
      this.#types === BASIC_KINDS.join() ? [] : [mempool.size, mempool.total_fee, peers.inbound, peers.outbound];
    return [tip, serial, ...frequent].join();
  }

  #onOpen(status) {
    this.status = status;
    this.tipMs = Math.min(Date.now(), 1_000 * status.time);
    this.#isOpen = true;
    this.#setState("live");
    this.#resync();
    if (document.hidden) this.#onVisibilityChange();
  }

  #resync() {
    this.changes += 1;
    this.#manifestSerial = this.status.manifest_serial ?? null;
    this.#dispatch("resync");
  }

  #onEvent({ kind, data }) {
    if (kind === "reset") this.#resync();
    else if (kind === "tip") this.#onTip(parseJson(data));
    else this.#dispatch(kind, parseJson(data));
  }

  #onTip(tip) {
    const serial = tip.manifest_serial ?? null;
    const hasNewManifest = serial !== this.#manifestSerial;
    const mayHaveChanged = !tip.empty || hasNewManifest;
    this.#manifestSerial = serial;
    this.status = { ...this.status, tip: tip.hash, height: tip.height, time: tip.time };
    this.tipMs = Date.now();
    if (mayHaveChanged) this.changes += 1;
    this.#dispatch("tip", tip);
    if (hasNewManifest) this.#dispatch("manifest");
    if (mayHaveChanged) this.#dispatch("change");
  }

  #onVisibilityChange() {
    clearTimeout(this.#timer);
    if (document.hidden) {
      this.#timer = setTimeout(() => this.#close(), HIDDEN_MS);
    } else if (!this.#isOpen) {
      if (this.state !== "locked") this.#setState("connecting");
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
