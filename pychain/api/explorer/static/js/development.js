/** The tiles and buttons that only development networks have, for mining, funding and shifting the clock. */

import { h } from "./dom.js";
import { coins, count, duration, units } from "./format.js";
import { parseJson, writeJson } from "./json.js";
import { addressOf } from "./names.js";
import { button, tile } from "./parts.js";
import { request } from "./requests.js";

const MODES = { off: "off", transaction: "for each transfer", 1: "every second", 10: "every 10 s" };
/** Seconds by which the clock can be moved at once. */
const STEPS = [600, 3_600, 86_400];
/** A smaller clock offset comes from rounding and from the time that the request took. */
const MAX_CLOCK_NOISE_S = 3;
const FORBIDDEN = 403;
let key = null;

/** Calls an RPC method with the key that only the explorer's own page can get. Throws an Error with the node's message. */
export async function call(method, ...params) {
  const isFresh = key === null;
  key ??= await fetchKey();
  const body = writeJson({ jsonrpc: "2.0", id: 1, method, params });
  const response = await request("dev/rpc", { method: "POST", headers: { "content-type": "application/json", "x-pychain-page": key }, body });
  if (response.status === FORBIDDEN) {
    key = null;
    if (!isFresh) return call(method, ...params); // The node was restarted, and has a new key.
    throw new Error("the node refuses this page");
  }
  const { result, error } = parseJson(response.text);
  if (error) throw new Error(error.message);
  return result;
}

async function fetchKey() {
  const { ok, text } = await request("dev/key");
  if (!ok) throw new Error(text.trim());
  return JSON.parse(text).key;
}

/** A button that calls the node; the result is written into `outcome`. */
const control = (text, outcome, act) => button(text, () => perform(outcome, act));

async function perform(outcome, act) {
  try {
    outcome.textContent = await act();
  } catch (error) {
    outcome.textContent = `Failed: ${error.message}`;
  }
}

/** Returns the overview's tiles for the block time, the source of blocks, and the node's clock. */
export function developmentTiles({ mining, mining_paused: paused, development: { time, automine } }, latest) {
  // The genesis timestamp does not show when mining began.
  const blocks = latest.filter((block) => block.height > 0);
  const span = blocks.length > 1 ? (blocks[0].time - blocks.at(-1).time) / (blocks.length - 1) : null;
  const automatic = automine.mode === "interval" ? `every ${duration(automine.interval)}` : MODES[automine.mode];
  const own = paused ? tile("Mining", "paused", paused) : tile("Mining", mining ? "on" : "off", mining ? "this node mines" : "only on request");
  const ahead = Math.round(time - Date.now() / 1000);
  return [
    tile("Between blocks", span === null ? "–" : duration(Math.max(0, span)), span === null ? "too few blocks" : `over ${blocks.length} blocks`),
    automine.mode === "off" ? own : tile("Mining", "on", `automatic blocks: ${automatic}`),
    tile("Clock offset", Math.abs(ahead) < MAX_CLOCK_NOISE_S ? "0 s" : `${ahead > 0 ? "+" : "−"}${duration(Math.abs(ahead))}`, "from this browser"),
  ];
}

/** Returns the card with the buttons. It is drawn only once, so typed text stays. `changed` is called after a change. */
export function controls({ payee }, changed) {
  const outcome = h("p", { class: "quiet outcome", role: "status" }, "Block rewards go to the node's mining address, or else to development key 0.");
  const mine = (blocks) => async () => {
    const hashes = await call("generatetoaddress", blocks, payee);
    return `Mined ${count(hashes.length, "block")}.`;
  };
  let ahead = 0;
  const shift = (seconds) => async () => {
    ahead = seconds === null ? 0 : ahead + seconds;
    await call("dev_shiftclock", ahead);
    changed();
    return ahead ? `The node's clock is ${duration(ahead)} ahead.` : "The node's clock is reset.";
  };
  const modes = h("select", { "aria-label": "Automatic blocks" }, h("option", { value: "" }, "Automatic blocks …"), Object.entries(MODES).map(([mode, text]) => h("option", { value: mode }, text)));
  modes.addEventListener("change", () => {
    const mode = modes.value;
    modes.value = "";
    if (mode) perform(outcome, async () => (await call("dev_automine", Number(mode) || mode), `Automatic blocks: ${MODES[mode]}.`)).then(changed);
  });
  return h(
    "section",
    { class: "card controls", "data-live": "controls", "aria-label": "Development" },
    h("div", null, control("Mine a block", outcome, mine(1)), control("Mine 10", outcome, mine(10)), modes),
    funding(outcome),
    h("div", null, STEPS.map((step) => control(`+${duration(step)}`, outcome, shift(step))), control("Reset clock", outcome, shift(null))),
    outcome,
  );
}

function funding(outcome) {
  const to = h("input", { name: "address", required: true, list: "names", placeholder: "Address", "aria-label": "Address to fund", autocomplete: "off", spellcheck: "false" });
  const amount = h("input", { name: "coins", required: true, inputmode: "decimal", value: "100", "aria-label": "Coins" });
  const form = h("form", null, to, amount, h("button", { class: "button" }, "Fund"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    perform(outcome, async () => {
      const sum = units(amount.value);
      const { mined } = await call("dev_fund", addressOf(to.value), sum);
      return `Sent ${coins(sum)} coins${mined ? "" : "; the next block confirms them"}.`;
    });
  });
  return form;
}

/** The card of a pending transaction with a button that drops it. */
export function dropping(txid) {
  const outcome = h("p", { class: "quiet outcome", role: "status" }, "Only this node drops it, so its peers may still mine it.");
  const drop = async () => (await call("dev_droptransaction", txid), "It has left the mempool.");
  return h("section", { class: "card controls", "data-live": `drop-${txid}`, "aria-label": "Development" }, h("div", null, control("Drop it", outcome, drop)), outcome);
}
