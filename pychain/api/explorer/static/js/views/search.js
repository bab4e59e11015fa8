/** A search: go to the result, choose among several, or explain what can be found. */

import { h, quiet } from "../dom.js";
import { addressOf } from "../names.js";
import { accountLink, blockLink, card, heading, heightLink, transactionLink } from "../parts.js";

const ROUTES = {
  block: (found) => `#/block/${found.hash}`,
  transaction: (found) => `#/tx/${found.txid}`,
  account: (found) => `#/account/${found.address}`,
};
const MAX_CHARACTERS = 256;

export function search(page) {
  const text = (page.parameters.get("q") ?? "").slice(0, MAX_CHARACTERS);
  const refresh = page.refresher(async () => {
    const found = await page.get("search", { q: /^\d+$/.test(text) ? text : addressOf(text) });
    const route = ROUTES[found.kind];
    // A height has `matches` too if its digits also abbreviate a hash.
    const advice = route
      ? "This is a height, and also a part of a hash"
      : "Type a few more characters to narrow the search";
    if (found.matches)
      page.show("Several found", heading("Several found", h("p", { class: "sub" }, advice)), several(found.matches));
    else if (route) location.replace(route(found));
    else page.show("Nothing found", heading("Nothing found"), nothing(text, found.reason));
  }, 1_000);
  page.on("tip tx", refresh);
}

function several(matches) {
  const rows = matches.map((match) => {
    if (match.kind === "block")
      return h(
        "li",
        { "data-key": match.hash },
        heightLink(match.height, match.hash),
        h("div", { class: "middle" }, blockLink(match.hash)),
      );
    const link = match.kind === "transaction" ? transactionLink(match.txid) : accountLink(match.address);
    return h("li", { "data-key": match.txid ?? match.address }, quiet(match.kind), h("div", { class: "middle" }, link));
  });
  return card("Matches", null, h("ol", { class: "feed" }, rows));
}

function nothing(text, reason) {
  return card(
    "Searched for",
    quiet("repeats after every block and transfer"),
    h(
      "div",
      { class: "empty" },
      h("p", { class: "memo hex" }, text || "nothing entered"),
      reason && h("p", null, `${reason[0].toUpperCase()}${reason.slice(1)}.`),
      h(
        "p",
        { class: "hint" },
        "A search finds a block by its height or hash, a transaction by its id, and an account by its address. " +
          "A height has no leading zeros. The first four or the last six digits of a hash are enough if they are " +
          "unique. An address needs its network's prefix and four more characters.",
      ),
      h(
        "p",
        { class: "hint" },
        "Transactions older than 1,000 blocks need their whole id. Account labels are stored in wallets, so the " +
          "explorer cannot find them.",
      ),
    ),
  );
}
