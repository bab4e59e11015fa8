/**
 * The block tree as a drawing: heights from left to right, the active branch on top, others in lanes below it. Heights
 * that the tree leaves out are a dashed line.
 */

import { s } from "./dom.js";
import { count, number, percent } from "./format.js";

/** Lanes below the active branch; branches that do not fit are counted, not drawn. */
const MAX_LANES = 6;
const LANE_PX = 40;
const TOP_PX = 22;
const AXIS_PX = 40;
const LABEL_PX = 64;
/** A block shows its number of transfers if it is at least this wide. */
const COUNT_PX = 20;
/** A block with any transfer is drawn at least this full, so that it differs from an empty block. */
const LEAST_FILL = 0.12;
const NAMES = {
  active: "active",
  "valid-fork": "stale",
  "valid-headers": "stale, not fully validated",
  "headers-only": "it or an earlier block is not downloaded",
  invalid: "invalid",
};

/**
 * Lanes of the blocks of a tree: {lanes: hash -> lane, hidden}. The active branch has lane 0; every other branch takes
 * the first lane that is free from its fork to its end.
 */
export function lanesOf(blocks) {
  const lanes = new Map();
  const branches = [];
  const branchOf = new Map();
  for (const block of blocks) {
    if (block.status === "active") {
      lanes.set(block.hash, 0);
      continue;
    }
    let branch = branchOf.get(block.previousblockhash);
    if (branch?.at(-1).hash !== block.previousblockhash) {
      branch = [];
      branches.push(branch);
    }
    branch.push(block);
    branchOf.set(block.hash, branch);
  }
  const ends = new Array(MAX_LANES).fill(-1);
  let hidden = 0;
  for (const branch of branches) {
    const lane = ends.findIndex((end) => end < branch[0].height - 1);
    if (lane < 0) {
      hidden += 1;
      continue;
    }
    ends[lane] = branch.at(-1).height;
    for (const block of branch) lanes.set(block.hash, lane + 1);
  }
  return { lanes, hidden };
}

/** The drawing for a width in CSS pixels: {drawing, hidden}. */
export function drawTree(tree, width) {
  const { lanes, hidden } = lanesOf(tree.blocks);
  const shown = tree.blocks.filter((block) => lanes.has(block.hash));
  const low = shown[0].height;
  const high = shown.at(-1).height;
  const columns = new Map([...new Set(shown.map((block) => block.height))].map((height, column) => [height, column]));
  const pitch = Math.min(52, width / (columns.size + 0.5));
  const size = Math.max(5, Math.min(30, pitch * 0.72));
  const depth = Math.max(...shown.map((block) => lanes.get(block.hash)));
  const bottom = TOP_PX + depth * LANE_PX + AXIS_PX;
  const x = (height) => (columns.get(height) + 0.75) * pitch;
  const y = (hash) => TOP_PX + lanes.get(hash) * LANE_PX;
  const branches = depth ? `${depth} lanes of branches` : "no branches";
  const label = `Block tree from height ${number(low)} to ${number(high)}, ${branches}`;
  const parts = shown.map((block) => edge(block, x, y, columns, lanes, pitch));
  const nodes = shown.map((block) => node(block, x(block.height), y(block.hash), size, block.hash === tree.tip));
  const drawing = s(
    "svg",
    { class: "tree", width, height: bottom, viewBox: `0 0 ${width} ${bottom}`, role: "group", "aria-label": label },
    parts,
    nodes,
    axis(columns, x, bottom, pitch),
  );
  return { drawing, hidden };
}

function edge(block, x, y, columns, lanes, pitch) {
  if (!block.previousblockhash) return null;
  const to = [x(block.height), y(block.hash)];
  const follows = lanes.has(block.previousblockhash) && columns.has(block.height - 1);
  const from = follows ? [x(block.height - 1), y(block.previousblockhash)] : [to[0] - pitch, to[1]];
  const middle = (from[0] + to[0]) / 2;
  const path = `M${from}C${[middle, from[1]]} ${[middle, to[1]]} ${to}`;
  const isGap = !columns.has(block.height - 1) && columns.get(block.height) > 0;
  return s("path", { class: `edge ${block.status}${isGap ? " gap" : ""}`, d: path, "data-key": `to-${block.hash}` });
}

function node(block, x, y, size, isTip) {
  const transfers = block.transactions - 1;
  const share = block.size / block.max_size;
  const contents = block.size === undefined ? "" : `, ${count(transfers, "transfer")}, ${percent(share)} full`;
  const title = `Block ${number(block.height)}, ${NAMES[block.status]}${isTip ? ", the tip" : ""}${contents}`;
  const filled = (size - 2) * Math.max(LEAST_FILL, share);
  const half = size / 2;
  return s(
    "a",
    {
      href: `#/block/${block.hash}`,
      "data-key": block.hash,
      class: `node ${block.status}${isTip ? " tip" : ""}`,
      "aria-label": title,
      tabindex: block.status === "active" && !isTip ? -1 : null,
    },
    s("title", null, title),
    s("rect", { x: x - half, y: y - half, width: size, height: size, rx: size * 0.16 }),
    transfers > 0 &&
      s("rect", {
        class: "fill",
        x: x - half + 1,
        y: y + half - 1 - filled,
        width: size - 2,
        height: filled,
        rx: size * 0.1,
      }),
    transfers > 0 &&
      size >= COUNT_PX &&
      s(
        "text",
        { x, y: y + 4, "text-anchor": "middle" },
        transfers < 1_000 ? String(transfers) : `${Math.floor(transfers / 1_000)}k`,
      ),
  );
}

/** Returns labels for round heights and for the heights after a gap, as far as there is room. */
function axis(columns, x, bottom, pitch) {
  const step = Math.max(1, niceStep(LABEL_PX / pitch));
  const heights = [...columns.keys()];
  const isBehindGap = (height) => columns.get(height) > 0 && !columns.has(height - 1);
  const labelled = heights.filter(isBehindGap);
  const hasRoom = (height) =>
    labelled.every((other) => Math.abs(columns.get(other) - columns.get(height)) * pitch >= LABEL_PX);
  for (const height of heights.filter((each) => each % step === 0)) if (hasRoom(height)) labelled.push(height);
  const labels = labelled.map((height) =>
    s("text", { x: x(height), y: bottom - 6, "text-anchor": "middle", "data-key": `at-${height}` }, number(height)),
  );
  return s("g", { class: "axis", "aria-hidden": "true", "data-key": "axis" }, labels);
}

function niceStep(least) {
  return [1, 2, 5, 10, 20, 50, 100, 200, 500].find((step) => step >= least) ?? 1000;
}
