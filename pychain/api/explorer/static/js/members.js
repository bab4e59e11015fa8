/** The members of a closed network, as `pychain network members` shows them. */

import { ApiError } from "./api.js";
import { h } from "./dom.js";
import { duration, number } from "./format.js";
import { badge, card, since, table } from "./parts.js";

const COLUMNS = [
  { title: "Member", kind: "key", cell: (member) => member.name },
  { title: "Status", kind: "flag", cell: status },
  { title: "Known through", kind: "flag", cell: (member) => member.via },
  { title: "Height", kind: "number", cell: (member) => (member.height === null ? null : number(member.height)) },
  { title: "Clock", kind: "number", cell: clock },
  { title: "Version", kind: "flag", cell: (member) => member.version },
  { title: "Manifest", kind: "flag", cell: (member) => agreement(member.manifest_agrees) },
  { title: "Rules", kind: "flag", cell: (member) => agreement(member.rules_agree) },
  { title: "Applications", kind: "flag", cell: (member) => agreement(member.apps_agree) },
];

/** Returns the card with the members, or null on an open network. */
export async function membersCard(page) {
  try {
    const { members } = await page.get("members");
    return members.length
      ? card(
          "Members",
          null,
          table("Members", COLUMNS, members, (member) => member.name),
        )
      : null;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const isHidden = error.status === 401 || error.status === 403;
    const text = isHidden
      ? "The list of members is shown only on the node's own machine, or after a login."
      : error.message;
    return card("Members", null, h("p", { class: "more-rows quiet" }, text));
  }
}

function status({ known, revoked, online, last_seen: lastSeen }) {
  if (known === "self") return badge("this node", "");
  if (revoked) return badge("revoked", "bad");
  if (online) return badge("online", "good");
  return lastSeen === null ? badge("never seen", "warn") : h("span", null, "last seen ", since(lastSeen));
}

function clock({ clock_offset: offset, clock_agrees: agrees }) {
  if (offset === null) return null;
  const text = `${offset < 0 ? "−" : "+"}${duration(Math.abs(offset))}`;
  return agrees ? text : badge(text, "bad");
}

function agreement(agrees) {
  if (agrees === null) return null;
  return agrees ? "same" : badge("differs", "bad");
}
