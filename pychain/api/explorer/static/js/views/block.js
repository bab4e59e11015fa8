/** One block of any branch, with a page of its transactions. */

import { h, quiet } from "../dom.js";
import { bytes, coins, count, date, duration, number, quantity } from "../format.js";
import { MEMO_COLUMN } from "../memos.js";
import {
  accountLink,
  badge,
  blockLink,
  card,
  empty,
  facts,
  fullness,
  heading,
  long,
  pager,
  since,
  sources,
  sum,
  table,
  tile,
  tiles,
} from "../parts.js";

const LIMIT = 50;

const COLUMNS = [
  { title: "Transaction", kind: "short key", cell: (tx) => long(tx.txid, { href: tx.href }) },
  {
    title: "From",
    kind: "short",
    cell: (tx) => (tx.type === "coinbase" ? badge("coinbase", "good") : accountLink(tx.sender)),
  },
  { title: "To", kind: "short", cell: (tx) => accountLink(tx.recipient) },
  MEMO_COLUMN,
  { title: "Amount", kind: "number amount", cell: (tx) => coins(tx.amount) },
  { title: "Fee", kind: "number", cell: (tx) => (tx.type === "coinbase" ? null : coins(tx.fee)) },
  {
    title: "Fee rate",
    kind: "number",
    cell: (tx) => (tx.type === "coinbase" ? null : quantity((tx.fee * 1000) / tx.size)),
  },
];

export function block(page) {
  // Digits with a leading zero begin a hash, and are no height.
  if (!/^(0|[1-9]\d{0,9}|[0-9a-fA-F]{64}|tip)$/.test(page.name)) return page.searchInstead();
  const offset = Number(page.parameters.get("offset") ?? 0);
  let content = null; // size, transactions, tx and next: they never change
  let hash = null; // the shown block, which stays if a reorganisation gives its height to another one
  const refresh = page.refresher(async () => {
    let header =
      hash &&
      (await page.get(`header/${hash}`).catch((error) => (error.status === 404 ? null : Promise.reject(error))));
    // After a revert, or on a new chain, the node no longer has the shown block. Another one may get its height.
    if (!header) [hash, content] = [null, null];
    if (content === null) {
      [header, content] = await read(page, hash ?? page.name, offset);
      hash = header.hash;
    }
    page.show(
      `Block ${number(header.height)}`,
      top(header),
      content ? figures(header, content) : missing(),
      content && transactions(header, content, offset),
      details(header, content),
    );
  });
  page.on("tip reorg", refresh);
  page.poll(() => content === null && refresh()); // A body can arrive without a new tip.
}

/** Header and content; the content is null if the block's body is not stored. */
async function read(page, name, offset) {
  try {
    const whole = await page.get(`block/${name}`, { offset, limit: LIMIT });
    return [whole, whole];
  } catch (error) {
    if (error.status !== 503) throw error;
    return [await page.get(`header/${name}`), null];
  }
}

function top(header) {
  const step = (hash, text, label, rel) =>
    hash
      ? h(
          "a",
          {
            class: "button",
            href: `#/block/${hash}`,
            rel,
            "aria-label": `${label}: ${text}`,
            title: `${label} (arrow key)`,
          },
          text,
        )
      : null;
  return heading(
    `Block ${number(header.height)}`,
    chainStatus(header),
    h(
      "nav",
      { class: "steps", "aria-label": "Neighbours" },
      step(header.previousblockhash, `← ${number(header.height - 1)}`, "Previous block", "prev"),
      step(header.nextblockhash, `${number(header.height + 1)} →`, "Next block", "next"),
    ),
  );
}

function chainStatus({ confirmations }) {
  return confirmations < 0
    ? badge("stale: not in the active chain", "warn")
    : badge(count(confirmations, "confirmation"), "good");
}

function figures(header, content) {
  return tiles(
    tile("Mined", since(header.time), header.interval === undefined ? "the first block" : after(header.interval)),
    tile("Reward", sum(content.reward), "coins, fees included"),
    tile("Fees", sum(content.fees), "coins"),
    tile("Transactions", number(content.transactions), [bytes(content.size), " ", fullness(content)]),
  );
}

/** Miners' clocks differ, so a block's timestamp can be earlier than its parent's. */
function after(interval) {
  return interval < 0
    ? `${duration(-interval)} before its parent's timestamp`
    : `${duration(interval)} after its parent`;
}

function missing() {
  return card(
    "Transactions",
    null,
    empty(
      "This node does not have the block's transactions.",
      "Its header is known. Its body has not been downloaded yet, or has been pruned.",
    ),
  );
}

function details(header, content) {
  return card(
    "Header",
    sources(`block/${header.hash}`, `block-${header.height}.bin`),
    facts([
      ["Hash", long(header.hash, { copy: true })],
      content && ["Mined by", h("span", { class: "copied-from" }, accountLink(content.miner))],
      ["Time", h("span", { class: "pair" }, date(header.time), quiet(`median ${date(header.mediantime)}`))],
      header.previousblockhash && ["Parent", blockLink(header.previousblockhash)],
      ["Merkle root", long(header.merkleroot, { copy: true })],
      ["Difficulty", h("span", { class: "pair" }, quantity(header.difficulty), quiet(`bits ${header.bits}`))],
      ["Target", long(header.target)],
      ["Nonce", number(header.nonce)],
      ["Version", header.versionHex],
      ["Chain work", `${quantity(Number(BigInt(`0x${header.chainwork}`)))} hashes`],
    ]),
  );
}

function transactions(header, content, offset) {
  const at = (start) => `#/block/${header.hash}${start > 0 ? `?offset=${start}` : ""}`;
  const shown = `${number(offset + 1)} to ${number(offset + content.tx.length)} of ${number(content.transactions)}`;
  // The node finds a txid only in the active chain, so the link from a stale block says where the transaction is.
  const hrefOf = (tx, index) =>
    `#/tx/${tx.txid}${header.confirmations < 0 ? `?block=${header.hash}&position=${offset + index}` : ""}`;
  const rows = content.tx.map((tx, index) => ({ ...tx, confirmations: header.confirmations, href: hrefOf(tx, index) }));
  return [
    card(
      "Transactions",
      quiet(content.tx.length ? shown : "none here"),
      table("Transactions", COLUMNS, rows, (tx) => tx.txid),
    ),
    pager(offset > 0 ? at(Math.max(0, offset - LIMIT)) : null, content.next === null ? null : at(content.next), [
      "Previous",
      "Next",
    ]),
  ];
}
