/** The list of the applications that the node runs. */

import { h } from "../dom.js";
import { badge, card, empty, heading, heightLink, long, table } from "../parts.js";

/** Seconds between polls, because a changed file or a stall has no event. */
export const POLL_S = 3;
const STATE_KINDS = { ready: "good", syncing: "warn", stalled: "bad" };

export const stateBadge = ({ state }) => badge(state, STATE_KINDS[state]);

const COLUMNS = [
  { title: "Name", kind: "key", cell: (app) => h("a", { class: "height", href: `#/app/${app.name}` }, app.name) },
  { title: "State", kind: "flag", cell: stateBadge },
  { title: "Block", kind: "number", cell: (app) => heightLink(app.height, app.blockhash) },
  { title: "Digest", kind: "rest", cell: (app) => long(app.digest) },
];

export function apps(page) {
  const refresh = page.refresher(async () => {
    const list = await page.get("apps");
    const none = empty("This node runs no application.", ["To run one: ", h("code", null, "pychain node --app FILE"), ", or on a closed network ", h("code", null, "--published-apps")]);
    page.show("Applications", heading("Applications"), card("On this node", null, list.length ? table("Applications", COLUMNS, list, (app) => app.name) : none));
  });
  page.on("tip", refresh);
  page.every(POLL_S, refresh);
}
