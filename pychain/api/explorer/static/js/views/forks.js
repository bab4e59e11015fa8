/** The block tree, the tips of its branches, and the recent reorganisations. */

import { h, quiet } from "../dom.js";
import { count, number } from "../format.js";
import { agreeing } from "../page.js";
import { badge, blockLink, card, empty, heading, heightLink, since, table } from "../parts.js";
import { drawTree } from "../tree.js";

/** The numbers of recent heights that the reader can choose instead of the heights with forks. */
const DEPTHS = [20, 40, 100];
/** The number of heights with forks that fit on a narrow screen and on a wide screen. */
const NARROW = 16;
const WIDE = 40;
const STATUS = {
  active: ["active", "good"],
  "valid-fork": ["stale", "warn"],
  "valid-headers": ["stale, not validated", ""],
  "headers-only": ["headers only", ""],
  invalid: ["invalid", "bad"],
};
const MAX_ROWS = 100;
/** The node keeps this many reorganisations. */
const MAX_REORGS = 100;
/** The width of a drawing's frame. */
const FRAME_PX = 36;

const COLUMNS = [
  { title: "Height", kind: "key", cell: (tip) => heightLink(tip.height, tip.hash) },
  { title: "Tip", kind: "wide", cell: (tip) => blockLink(tip.hash) },
  { title: "Branch length", kind: "number", cell: (tip) => (tip.branchlen ? number(tip.branchlen) : null) },
  { title: "Status", kind: "flag", cell: (tip) => badge(...STATUS[tip.status]) },
];

export function forks(page) {
  const asked = Number(page.parameters.get("depth"));
  const depth = asked || (page.width < 600 ? NARROW : WIDE);
  const refresh = page.refresher(async () => {
    const parts = () =>
      Promise.all([
        page.get("tree", { depth, forks: asked ? null : true, contents: true }),
        page.get("tips"),
        page.get("reorgs"),
      ]);
    const [tree, tips, reorgs] = await agreeing(parts, ([{ tip }, [active]]) => tip === active.hash);
    page.at(tips[0].height);
    const { drawing, hidden } = drawTree(tree, page.width - FRAME_PX);
    page.show(
      "Forks",
      heading(
        "Forks",
        h(
          "p",
          { class: "sub" },
          `${tips.length === 1 ? "one branch" : `${number(tips.length)} branches`}, the active one in green`,
        ),
      ),
      card(
        "Block tree",
        depths(asked),
        h(
          "div",
          { class: "canvas" },
          drawing,
          hidden > 0 && h("p", { class: "quiet" }, `${number(hidden)} more branches are not drawn`),
        ),
        legend(tree),
      ),
      card(
        "Branches",
        tips.length > MAX_ROWS ? quiet(`the highest ${MAX_ROWS} of ${number(tips.length)}`) : null,
        table("Branches", COLUMNS, tips.slice(0, MAX_ROWS), (tip) => tip.hash),
      ),
      card(
        "Reorganisations",
        quiet(reorgs.length < MAX_REORGS ? "since the node started" : `the latest ${MAX_REORGS}`),
        reorganisations(reorgs),
      ),
    );
  }, 250);
  page.on("tip reorg", refresh);
  page.onResize(refresh);
}

function depths(asked) {
  return h(
    "nav",
    { class: "choices", "aria-label": "Heights" },
    h("a", { href: "#/forks", "aria-current": asked ? null : "true" }, "forks"),
    quiet("or the last"),
    DEPTHS.map((each) =>
      h("a", { href: `#/forks?depth=${each}`, "aria-current": each === asked ? "true" : null }, `${each}`),
    ),
    quiet("heights"),
  );
}

function legend(tree) {
  const there = new Set(tree.blocks.map((block) => block.status));
  const entries = Object.entries(STATUS).filter(([status]) => there.has(status));
  return h(
    "p",
    { class: "legend quiet", "aria-hidden": "true" },
    entries.map(([status, [text]]) => h("span", { class: `swatch ${status}` }, text)),
  );
}

function reorganisations(list) {
  if (!list.length)
    return empty(
      "None.",
      "Reorganisations are listed here, with the blocks that left the chain and those that joined it.",
    );
  const rows = list.map((reorg) =>
    h(
      "li",
      { "data-key": `${reorg.old_tip.hash}-${reorg.new_tip.hash}-${reorg.time}` },
      h(
        "div",
        { class: "middle" },
        h(
          "span",
          null,
          `${count(reorg.depth, "block")} above `,
          heightLink(reorg.fork.height, reorg.fork.hash),
          ` replaced by ${number(reorg.new_tip.height - reorg.fork.height)}`,
        ),
        h("span", { class: "quiet route" }, blockLink(reorg.old_tip.hash), "→", blockLink(reorg.new_tip.hash)),
      ),
      h("div", { class: "end" }, since(reorg.time)),
    ),
  );
  return h("ol", { class: "feed" }, rows);
}
