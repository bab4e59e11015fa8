/** The tiles and buttons that only development networks have, for mining, funding and shifting the clock. */

import { get } from "./api.js";
import { call } from "./buttons.js";
import { h, quiet } from "./dom.js";
import { count, date, duration, units } from "./format.js";
import { whileBusy } from "./forms.js";
import { addressOf } from "./names.js";
import { button, tile } from "./parts.js";
import { sendOrder } from "./tray.js";

const MODES = new Map([
  ["off", "off"],
  ["transaction", "for each transfer"],
  [1, "every second"],
  [10, "every 10 s"],
]);
/** Seconds by which the clock can be moved at once. */
const STEPS = [600, 3_600, 86_400];
const REWARDS = "Block rewards go to the node's mining address, or else to development key 0.";

/** The line of a card that shows the outcome of its last action. */
class Outcome {
  /** The outcome, as a text or as a function that describes a setting in the node's status. */
  #content;
  #status = null;

  constructor(text) {
    this.element = h("p", { class: "quiet outcome", role: "status" });
    this.show(text);
  }

  show(content) {
    this.#content = content;
    const text = typeof content !== "function" ? content : this.#status ? content(this.#status) : "Done.";
    // A screen reader announces each assignment, even of the same text.
    if (this.element.textContent !== text) this.element.textContent = text;
  }

  /** Keeps the description of a setting true, because other programs and a restart change settings too. */
  update(status) {
    this.#status = status;
    this.show(this.#content);
  }

  /** Runs `act`, and shows the content that it returns, or its failure. */
  async perform(act) {
    try {
      const content = await act();
      if (typeof content === "function") this.#status = await get("status").catch(() => null);
      this.show(content);
    } catch (error) {
      this.show(`Failed: ${error.message}`);
    }
  }
}

/** A button that calls the node, and shows the result in `outcome`. */
const control = (text, outcome, act) => button(text, () => outcome.perform(act));

/** Returns the overview's tiles for the block time, the source of blocks, and the node's clock. */
export function developmentTiles(status, latest) {
  // The genesis timestamp does not show when mining began.
  const blocks = latest.filter((block) => block.height > 0);
  const span = blocks.length > 1 ? (blocks[0].time - blocks.at(-1).time) / (blocks.length - 1) : null;
  const { time, clock_offset: offset, clock_frozen: isFrozen } = status.development;
  return [
    tile(
      "Between blocks",
      span === null ? "–" : duration(Math.max(0, span)),
      span === null ? "too few blocks" : `over ${blocks.length} blocks`,
    ),
    miningTile(status),
    isFrozen
      ? tile("Clock", "frozen", `at ${date(time)}`)
      : tile(
          "Clock offset",
          `${offset ? (offset > 0 ? "+" : "−") : ""}${duration(Math.abs(offset))}`,
          "from the system's clock",
        ),
  ];
}

function miningTile({ mining, mining_paused: paused, development: { automine, clock_lag: lag } }) {
  const isAutomatic = automine.mode !== "off";
  if (isAutomatic && lag > 0) return tile("Mining", "paused", "while the clock is behind the chain");
  if (!isAutomatic && paused) return tile("Mining", "paused", paused);
  const sources = [mining && "this node mines", isAutomatic && `automatic blocks: ${nameOfMode(automine)}`].filter(
    Boolean,
  );
  return sources.length ? tile("Mining", "on", sources.join("; ")) : tile("Mining", "off", "only on request");
}

function nameOfMode({ mode, interval }) {
  return mode === "interval" ? (MODES.get(interval) ?? `every ${duration(interval)}`) : MODES.get(mode);
}

function describeAutomatic({ mining, development: { automine } }) {
  const isMining = automine.mode === "off" && mining;
  const aboutMiner = isMining ? " The node's own miner goes on. To stop it, run: pychain rpc setmining null" : "";
  return `Automatic blocks: ${nameOfMode(automine)}.${aboutMiner}`;
}

function describeClock({ development: { clock_offset: offset, clock_frozen: isFrozen } }) {
  if (isFrozen) return "The node's clock is frozen.";
  return offset
    ? `The node's clock is ${duration(Math.abs(offset))} ${offset > 0 ? "ahead" : "behind"}.`
    : "The node's clock is reset.";
}

/** Returns a warning if the clock is so far behind the chain that no block can be valid. */
export function clockWarning({ clock_lag: lag, clock_frozen: isFrozen }) {
  const remedy = isFrozen ? "Set a later time with setmocktime." : `Move it forward by more than ${duration(lag)}.`;
  return (
    lag > 0 &&
    h("p", { class: "card warning" }, `No block can be mined, because the clock is behind the chain. ${remedy}`)
  );
}

/**
 * Moves the node's clock forward by `seconds`, or resets it if they are null.
 *
 * The call sets an absolute offset, so it does no harm if the browser repeats it. The lock keeps another tab from
 * changing the offset between the read and the call. A page without locks is not local, and the node refuses its call.
 */
function shiftClock(seconds) {
  const shift = async () => {
    const { development } = await get("status");
    if (development.clock_frozen) throw new Error("the clock is frozen. Let it run with: pychain rpc setmocktime 0");
    await call("dev_shiftclock", seconds === null ? 0 : development.clock_offset + seconds);
    return describeClock;
  };
  return navigator.locks ? navigator.locks.request("pychain-clock", shift) : shift();
}

async function setAutomatic(mode) {
  await call("dev_automine", mode);
  return describeAutomatic;
}

/**
 * Returns a function that gives the card with the buttons for a status. The card is drawn only once, so typed text
 * stays.
 * `changed` is called after a change.
 */
export function controls(page, changed) {
  const outcome = new Outcome(REWARDS);
  // The node may come back with another chain, to which no earlier outcome applies.
  page.on("state", () => page.live.state === "away" && outcome.show(REWARDS));
  const mine = (blocks) => async () => {
    const { payee } = (await get("status")).development;
    const hashes = await call("generatetoaddress", blocks, payee);
    return `Mined ${count(hashes.length, "block")}.`;
  };
  const shift = (seconds) => () => shiftClock(seconds).finally(changed);
  const choose = (mode) => () => setAutomatic(mode).finally(changed);
  const modes = [...MODES].map(([mode, text]) => control(text, outcome, choose(mode)));
  const card = h(
    "section",
    { class: "card controls", "data-key": "controls", "data-live": "controls", "aria-label": "Development" },
    h("div", null, control("Mine a block", outcome, mine(1)), control("Mine 10", outcome, mine(10))),
    funding(outcome),
    h(
      "div",
      null,
      STEPS.map((step) => control(`+${duration(step)}`, outcome, shift(step))),
      control("Reset clock", outcome, shift(null)),
    ),
    h("div", { class: "modes", role: "group", "aria-label": "Automatic blocks" }, quiet("Automatic blocks"), modes),
    outcome.element,
  );
  return (status) => {
    outcome.update(status);
    // For an empty copy, `patch` leaves the card in place.
    return card.isConnected ? card.cloneNode() : card;
  };
}

function funding(outcome) {
  const to = h("input", {
    name: "address",
    required: true,
    list: "names",
    placeholder: "Address",
    "aria-label": "Address to fund",
    autocomplete: "off",
    spellcheck: "false",
  });
  const amount = h("input", {
    name: "coins",
    required: true,
    inputmode: "decimal",
    value: "100",
    "aria-label": "Coins",
  });
  const send = h("button", { class: "button" }, "Fund");
  const form = h("form", null, to, amount, send);
  const fund = async () => {
    await sendOrder({ kind: "funding", to: addressOf(to.value), amount: units(amount.value) });
    return ""; // The tray shows the outcome.
  };
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    whileBusy(send, () => outcome.perform(fund));
  });
  return form;
}

/**
 * The card of a pending transaction with a button that drops it, and with it the sender's `later` transfers. Its
 * outcome lasts until `changes` differs, as it does when the node is back.
 */
export function dropping(txid, later, changes) {
  const followers = later > 0 ? `This also drops the sender's ${count(later, "later transfer")}. ` : "";
  const outcome = new Outcome(`${followers}Only this node drops it, so its peers may still mine it.`);
  const drop = async () => {
    await call("dev_droptransaction", txid);
    return "It has left the mempool.";
  };
  return h(
    "section",
    { class: "card controls", "data-live": `drop-${txid}-${later}-${changes}`, "aria-label": "Development" },
    h("div", null, control("Drop it", outcome, drop)),
    outcome.element,
  );
}
