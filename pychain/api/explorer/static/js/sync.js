/**
 * Whether blocks are coming, and the banner for a node that may lack the newest ones. It follows the verdict of
 * `pychain status`.
 */

import { get } from "./api.js";
import { number } from "./format.js";

/** No event reports a change of the verdict, so it is polled. The second interval applies if a whole class polls. */
const POLL_MS = 5_000;
const CROWDED_POLL_MS = 60_000;
/** The warnings of a node that refuses a heavier chain. It has nothing to download, so it has no `sync.problem`. */
const REFUSED_CHAINS = ["needs-update", "branch-too-deep", "suspect-block"];

/** Returns true if there is a reason to expect blocks at the chain's recent rate. */
export function expectsBlocks({ mining, mining_paused: paused, development, peers, coded_warnings: warnings }) {
  if (development?.clock_lag > 0 || warnings.some((each) => each.code === "transfers-waiting")) return false;
  if (mining && !paused) return true;
  // On a development network, nobody mines by default.
  return development ? development.automine.mode !== "off" : peers.inbound + peers.outbound > 0;
}

/** Returns why the node's chain may be out of date, or null if it is current. */
function findDoubt({ sync, peers, coded_warnings: warnings, peer_outage: outage }) {
  const hasFailedDial = warnings.some((each) => each.code === "peer-unreachable");
  if (sync.problem === "no-peers" || (hasFailedDial && peers.inbound + peers.outbound === 0)) {
    return "is not connected to any other node";
  }
  if (sync.behind && sync.blocks === sync.headers)
    return "is still syncing, and is receiving the headers of a peer's chain";
  if (sync.behind) return `is still syncing, at block ${number(sync.blocks)} of ${number(sync.headers)}`;
  const refusal = warnings.find((each) => REFUSED_CHAINS.includes(each.code));
  if (refusal) return `does not follow the chain with the most work (${refusal.code})`;
  // After a deep reorganisation, the node has the best chain.
  if (sync.problem !== null && sync.problem !== "reorganisation") return `may lack the newest blocks (${sync.problem})`;
  return outage ? "has not caught up with another node" : null;
}

/** Shows `banner` whenever the node is not current. */
export function followSync(banner, live) {
  let readMs = 0;

  function show(status) {
    const doubt = findDoubt(status);
    const text = doubt ? `This node ${doubt}. Balances and other data on this page may be out of date.` : "";
    // A screen reader announces each assignment, even of the same text.
    if (banner.textContent !== text) banner.textContent = text;
    banner.hidden = doubt === null;
    readMs = Date.now();
  }

  async function poll() {
    if (document.hidden || live.state !== "live") return;
    if (live.isCrowded && Date.now() - readMs < CROWDED_POLL_MS) return;
    // The next poll repeats a failed read, and another banner reports a node that is not reachable.
    const status = await get("status").catch(() => null);
    if (status !== null) show(status);
  }

  live.addEventListener("state", () => {
    if (live.state === "live") show(live.status);
    else banner.hidden = true;
  });
  setInterval(poll, POLL_MS);
}
