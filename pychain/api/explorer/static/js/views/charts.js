/** Charts of the chain: its block times, the contents of its blocks, and its proof of work. */

import { LineChart } from "../chart.js";
import { h, quiet } from "../dom.js";
import { bytes, coins, count, hashRate, number, quantity, seconds } from "../format.js";
import { heading } from "../parts.js";

const POINTS = 200;
const RANGES = [100, 1_000, 10_000, null];
const DEFAULT = 1_000;
/** A moving average reaches this share of the points to each side, because single block times are random. */
const REACH_SHARE = 1 / 25;
const GAP_MS = 1_000;

export function charts(page) {
  const asked = page.parameters.get("blocks");
  const blocks = asked === "all" ? null : Number(asked) || DEFAULT;
  const lines = [
    [
      new LineChart("Time between blocks", seconds),
      (samples) => movingAverage(samples, (sum) => sum.seconds / sum.blocks),
    ],
    [
      new LineChart("Transactions in a block", quantity),
      (samples) => perBlock(samples, "transactions", "most_transactions"),
    ],
    [
      new LineChart("Block size", (size) => bytes(Math.round(size))),
      (samples) => perBlock(samples, "size", "largest_size"),
    ],
    [new LineChart("Fees in a block", (fees) => coins(Math.round(fees))), (samples) => perBlock(samples, "fees")],
    [
      new LineChart("Hash rate", hashRate),
      (samples) => movingAverage(samples, (sum) => sum.hashes / Math.max(sum.seconds, 1)),
    ],
    [new LineChart("Difficulty", quantity), difficulties],
  ];
  const coverage = h("p", { class: "sub" });
  const refresh = page.refresher(async () => {
    const { samples } = await page.get("series", { points: POINTS, blocks, contents: true });
    if (!coverage.isConnected)
      page.show(
        "Charts",
        heading("Charts", coverage, ranges(blocks)),
        lines.map(([chart]) => chart.element),
      );
    coverage.textContent = describeCoverage(samples);
    for (const [chart, series] of lines) chart.update(series(samples));
    // The node reads a limited number of blocks for each request, so ask again until it has read all of them.
    if (total(samples, "unread")) refresh();
  }, GAP_MS);
  page.on("tip reorg", refresh);
  page.onResize(() => {
    for (const [chart] of lines) chart.draw();
  });
}

const total = (samples, field) => samples.reduce((sum, { totals }) => sum + totals[field], 0);
const blocksIn = (sample) => sample.height - sample.totals.from_height + 1;

function describeCoverage(samples) {
  if (!samples.length) return "";
  const [unread, pruned] = [total(samples, "unread"), total(samples, "pruned")];
  return [
    `Blocks ${number(samples[0].totals.from_height)} to ${number(samples.at(-1).height)}.`,
    unread > 0 && `Still reading the contents of ${count(unread, "block")} …`,
    pruned > 0 && `The contents of ${count(pruned, "pruned block")} are missing.`,
  ]
    .filter(Boolean)
    .join(" ");
}

/** Returns the mean of `field` over the blocks of each point, and the value of the highest block in `peakField`. */
function perBlock(samples, field, peakField = null) {
  const known = samples.filter(({ totals }) => totals.counted > 0);
  const isGrouped = known.some((sample) => blocksIn(sample) > 1);
  const points = known.map(({ height, time, totals }) => ({
    from: totals.from_height,
    height,
    time,
    value: Number(totals[field]) / totals.counted,
    peak: isGrouped && peakField ? totals[peakField] : undefined,
  }));
  if (!isGrouped) return { points, note: "every block" };
  const mean = `mean of up to ${Math.max(...known.map(blocksIn))} blocks for each point`;
  return { points, note: peakField ? `${mean}; dotted: their maximum` : mean };
}

/** Returns a centred moving average. `value` computes it from the `blocks`, `seconds` and `hashes` around a point. */
function movingAverage(samples, value) {
  const reach = Math.max(1, Math.round(samples.length * REACH_SHARE));
  const spans = samples.map((sample, index) => {
    // The first point has no time for block 1, because the genesis timestamp does not show when mining began.
    const blocks = sample.height - (index ? samples[index - 1].height : Math.max(1, sample.totals.from_height - 1));
    const seconds = sample.interval * blocks;
    return { blocks, seconds, hashes: sample.hashrate * Math.max(seconds, 1) };
  });
  let widest = 0;
  const points = samples.map(({ height, time }, index) => {
    const sum = { blocks: 0, seconds: 0, hashes: 0 };
    for (const span of spans.slice(Math.max(0, index - reach), index + reach + 1))
      for (const name in sum) sum[name] += span[name];
    widest = Math.max(widest, sum.blocks);
    return { height, time, value: value(sum) };
  });
  return { points, note: `moving average over up to ${count(widest, "block")}` };
}

function difficulties(samples) {
  const points = samples.map(({ height, time, difficulty }) => ({ height, time, value: difficulty }));
  const isGrouped = samples.slice(1).some((sample) => blocksIn(sample) > 1);
  return { points, note: isGrouped ? `sampled at ${points.length} heights` : "every block" };
}

function ranges(blocks) {
  const link = (range) =>
    h(
      "a",
      { href: `#/charts?blocks=${range ?? "all"}`, "aria-current": range === blocks ? "true" : null },
      range === null ? "all" : number(range),
    );
  return h("nav", { class: "choices", "aria-label": "Blocks" }, quiet("the last"), RANGES.map(link), quiet("blocks"));
}
