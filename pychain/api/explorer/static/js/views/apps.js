/** The list of the applications that the node runs. */

import { h } from "../dom.js";
import { identity } from "../identity.js";
import { badge, details, empty, heading } from "../parts.js";
import { labelOf } from "../values.js";

const STATE_KINDS = { ready: "good", syncing: "warn", stalled: "bad" };

export const stateBadge = ({ state }) => badge(state, STATE_KINDS[state]);

export function apps(page) {
  let isSettled = true;
  const refresh = page.refresher(async () => {
    const list = await page.get("apps");
    isSettled = list.every((app) => app.state !== "syncing");
    const advice = [
      "To run one, start the node with ",
      h("code", null, "--app FILE"),
      ", or on a closed network with ",
      h("code", null, "--published-apps"),
    ];
    const none = empty(
      "This node runs no application.",
      ...(identity.isOn ? ["It appears here as soon as the organiser has added one.", details(advice)] : [advice]),
    );
    const item = (app) =>
      h(
        "li",
        { "data-key": app.name },
        h("a", { href: `#/app/${app.name}` }, labelOf(app.name)),
        app.state !== "ready" && stateBadge(app),
      );
    page.show(
      "Applications",
      heading("Applications"),
      h("section", { class: "card" }, list.length ? h("ul", { class: "apps" }, list.map(item)) : none),
    );
  });
  page.on("manifest", refresh);
  page.poll(refresh, () => !isSettled);
}
