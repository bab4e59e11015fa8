/** The first page: a live summary of the node. */

import { decodeCall } from "../calls.js";
import { clockWarning, controls, developmentTiles } from "../development.js";
import { h, quiet } from "../dom.js";
import { bytes, coins, count, duration, hashRate, number, percent, quantity } from "../format.js";
import { memoLine } from "../memos.js";
import { agreeing } from "../page.js";
import {
  accountLink,
  badge,
  blockLink,
  card,
  empty,
  fullness,
  heading,
  long,
  paymentHints,
  since,
  tile,
  tiles,
} from "../parts.js";
import { drawTree } from "../tree.js";

const BLOCKS = 8;
const TRANSFERS = 8;
/** Pixels per height in the drawing of the tree, on a wide screen and a narrow one, and the width of its frame. */
const PITCH_PX = [44, 30];
const FRAME_PX = 36;
/** Seconds between polls of values that have no events: hash rates, the sync progress, and a development clock. */
const POLL_S = 3;
/** Seconds between checks whether warnings have changed, or the miner has started. */
const IDLE_POLL_S = 10;

export function overview(page) {
  let status = null;
  const controlsFor = controls(page, () => read());
  const read = page.refresher(async () => {
    const width = page.width - FRAME_PX;
    const depth = Math.max(8, Math.floor(width / PITCH_PX[page.width < 600 ? 1 : 0]) - 2);
    const parts = () =>
      Promise.all([
        page.get("status"),
        page.get("blocks", { limit: BLOCKS }),
        page.get("tree", { depth, contents: true }),
        page.get("transfers", { limit: TRANSFERS }),
      ]);
    const [node, { blocks }, tree, transfers] = await agreeing(
      parts,
      ([
        { tip },
        {
          blocks: [newest],
        },
        branches,
      ]) => tip === newest.hash && tip === branches.tip,
    );
    status = node;
    page.show("Overview", ...content({ status, blocks, tree, transfers }, width, controlsFor));
    page.at(status.height);
    // The node searches a limited number of blocks for each request, so ask again until its search is complete.
    if (!transfers.complete) read();
  }, 500);
  page.on("tip peer tx", read);
  page.onResize(read);
  page.every(
    POLL_S,
    () =>
      page.live.state === "live" &&
      (status?.mining || status?.mining_paused || status?.sync.behind || status?.development) &&
      read(),
  );
  // A node that is stuck has no events, so its warnings would never appear or disappear.
  page.every(IDLE_POLL_S, async () => {
    const latest = await page.get("status").catch(() => status);
    if (summarise(latest) !== summarise(status)) read();
  });
}

const summarise = (status) =>
  status && [status.mining, status.mining_paused, status.sync.behind, ...status.warnings].join();

function content({ status, blocks: latest, tree, transfers }, width, controlsFor) {
  return [
    heading("Overview", h("p", { class: "sub" }, tipLine(status))),
    ...status.warnings.map((line) => h("p", { class: "card warning" }, line)),
    status.sync.behind && sync(status),
    figures(status, latest),
    status.development && controlsFor(status),
    // The clock buttons raise and end this warning, so it must not move them.
    status.development && clockWarning(status.development),
    card(
      "Chain",
      [h("span", { class: "quiet method" }, "transfers in each block"), h("a", { href: "#/forks" }, "Forks")],
      h("div", { class: "canvas" }, drawTree(tree, width).drawing),
    ),
    h("div", { class: "columns" }, blocks(latest, status), transactions(transfers, status)),
  ];
}

function tipLine(status) {
  return [
    h("span", null, "Block ", h("strong", null, number(status.height)), " was mined ", since(status.time)),
    blockLink(status.tip),
  ];
}

function figures(status, latest) {
  const { development, mempool, peers, mining_paused: paused } = status;
  const mined = [
    tile(
      "Hash rate",
      hashRate(status.networkhashps),
      status.mining ? `${hashRate(status.hashespersec)} here` : "estimated from the chain",
    ),
    tile("Difficulty", quantity(status.difficulty), "1 is Bitcoin's easiest"),
    paused
      ? tile("Mining", "paused", paused)
      : tile(
          "Mining",
          status.mining ? "on" : "off",
          status.mining ? hashRate(status.hashespersec) : "--mine turns it on",
        ),
  ];
  return tiles(
    tile("Height", number(status.height), development ? "on this node" : `target: every ${duration(status.spacing)}`),
    development ? developmentTiles(status, latest) : mined,
    tile("Mempool", count(mempool.size, "transfer"), `${bytes(mempool.bytes)}, ${coins(mempool.total_fee)} in fees`),
    tile("Peers", number(peers.inbound + peers.outbound), `${peers.inbound} in, ${peers.outbound} out`),
  );
}

function sync(status) {
  const { blocks, headers, progress, seconds_left } = status.sync;
  const left = seconds_left === null ? "" : `, about ${duration(seconds_left)} left`;
  return h(
    "section",
    { class: "card syncing", "aria-label": "Synchronisation" },
    h(
      "p",
      null,
      h("strong", null, `Syncing, ${percent(progress)}`),
      ` ${number(blocks)} of ${number(headers)} blocks${left}`,
    ),
    h("progress", { max: 1, value: progress }),
  );
}

function blocks(list, status) {
  const all = h("a", { href: "#/blocks" }, "All blocks");
  if (status.height === 0) {
    return card("Latest blocks", all, empty("Only the genesis block so far.", mineHint(status)));
  }
  const rows = list.map((block) =>
    h(
      "li",
      { "data-key": block.hash },
      h("a", { class: "height", href: `#/block/${block.hash}` }, number(block.height)),
      h(
        "div",
        { class: "middle" },
        block.miner ? blockContents(block) : [blockLink(block.hash), quiet("body not stored")],
      ),
      h(
        "div",
        { class: "end" },
        since(block.time),
        block.reward !== undefined && h("span", { class: "quiet roomy" }, `+${coins(block.reward)}`),
      ),
    ),
  );
  return card("Latest blocks", all, h("ol", { class: "feed", id: "latest-blocks" }, rows));
}

function blockContents(block) {
  return [
    h("span", { class: "route" }, h("span", { class: "quiet roomy" }, "miner"), accountLink(block.miner)),
    h("span", { class: "quiet contents" }, count(block.transactions - 1, "transfer"), fullness(block)),
  ];
}

function mineHint(status) {
  const how = status.dev ? "pychain rpc generatetoaddress 1 ADDRESS" : "pychain rpc setmining ADDRESS";
  return ["Mine one: ", h("code", null, how)];
}

function transactions({ transfers, complete, pruned }, status) {
  const all = h("a", { href: "#/mempool" }, "Mempool");
  const gap = complete ? pruned && "Transfers in pruned blocks are not listed." : "Searching older blocks …";
  if (!transfers.length) {
    return card("Latest transfers", all, gap ? empty(gap) : empty("No transfers yet.", ...paymentHints(status)));
  }
  const rows = transfers.map((tx) =>
    h(
      "li",
      { "data-key": tx.txid },
      h(
        "div",
        { class: "middle" },
        h("a", { class: "subject", href: `#/tx/${tx.txid}` }, memoLine(tx) ?? long(tx.txid)),
        h(
          "span",
          { class: "quiet route" },
          accountLink(tx.sender),
          !decodeCall(tx) && ["→", accountLink(tx.recipient)],
        ),
      ),
      h(
        "div",
        { class: "end" },
        h("span", { class: "amount" }, decodeCall(tx) ? "call" : coins(tx.amount)),
        chainStatus(tx),
      ),
    ),
  );
  return card(
    "Latest transfers",
    all,
    h("ol", { class: "feed", id: "latest-transfers" }, rows),
    gap && h("p", { class: "more-rows quiet" }, gap),
  );
}

function chainStatus({ blockhash, blockheight }) {
  return blockhash
    ? h("a", { class: "badge good", href: `#/block/${blockhash}` }, `block ${number(blockheight)}`)
    : badge("pending", "warn");
}
