/**
 * The spending policy of a multisig account. Its address is only a hash of the policy, and each transfer that the
 * account sends contains the whole policy.
 */

import { h, quiet } from "./dom.js";
import { count, date, number } from "./format.js";
import { accountLink, badge, card, long } from "./parts.js";

/** The search for a sent transfer reads at most this many pages of this many history entries. */
const SEARCH_PAGES = 20;
const SEARCH_LIMIT = 250;

const isSent = (entry) => entry.direction === "out" || entry.direction === "self";

/**
 * Returns a transfer that an account has sent, or null if none is found. `known` is the part of its history that the
 * page has already. More of the history is read only if `maySearch` is set.
 */
export async function findSentTransfer(page, address, known, maySearch) {
  let sent = known.find(isSent);
  for (let pages = 0, before = null; !sent && maySearch && pages < SEARCH_PAGES; pages += 1) {
    const { transactions, next } = await page.get(`account/${address}/history`, { before, limit: SEARCH_LIMIT });
    sent = transactions.find(isSent);
    before = next;
    if (next === null) break;
  }
  return sent ? page.get(`tx/${sent.txid}`, { include_dropped: true }) : null;
}

/** Returns a badge such as "2-of-3 multisig", or "multisig, 2 spending paths". */
export function multisigBadge({ ways }) {
  return badge(
    ways.length === 1
      ? `${ways[0].needed}-of-${ways[0].members.length} multisig`
      : `multisig, ${ways.length} spending paths`,
    "good",
  );
}

/** Returns a card with all spending paths. If `shared` has a `way` and `signers`, the card marks them. */
export function policyCard(shared) {
  const paths = shared.ways.map((way, index) =>
    spendingPath(way, index + 1, shared.way === index + 1 ? shared.signers : null),
  );
  return card(
    "Multisig policy",
    quiet(paths.length > 1 ? "any one of these paths can spend" : "shared account"),
    h("ol", { class: "paths" }, paths),
  );
}

/** `signers` is null unless the shown transfer has used this path. */
function spendingPath(way, position, signers) {
  const rule = `${number(way.needed)} of ${count(way.members.length, "member")} must sign`;
  return h(
    "li",
    null,
    h("p", null, h("strong", null, `Spending path ${position}`), rule, signers && badge("used here", "good")),
    way.from_height !== undefined && h("p", null, badge("timelock", "warn"), `from block ${number(way.from_height)}`),
    way.from_time !== undefined &&
      h("p", null, badge("timelock", "warn"), `from ${date(way.from_time)}, by the chain's median time`),
    way.hash && h("p", null, badge("hash lock", "warn"), "needs the SHA-256 preimage of", long(way.hash)),
    way.members.map((member) =>
      h("p", { class: "member" }, accountLink(member), signers?.includes(member) && badge("signed", "good")),
    ),
  );
}
