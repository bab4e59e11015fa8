/** The network view's page: its data source, its controls, and the loop that draws. */

import { bytes, count, number, seconds } from "../explorer/js/format.js";
import { h, patch } from "../explorer/js/dom.js";
import { theme } from "../explorer/js/theming.js";
import { ForkTree, nextFork } from "./forktree.js";
import { Graph } from "./graph.js";
import { colours as readColours, fit, markOf, trace } from "./marks.js";
import { Model, countUntil } from "./model.js";
import { Strip } from "./timeline.js";

const SPEEDS = [0.01, 0.1, 0.5, 1, 2, 5, 10, 30, 60, 300, 1800];
/** The default speed shows a block about this often, in seconds of playback. */
const PACE_S = 1.5;
const POLL_MS = 250;
/** A browser reports no error for a dead connection, so a request without a time limit could end the polling. */
const TIMEOUT_MS = 30_000;
/** A live network is shown with this delay, so that each message is known before its animation starts. */
const LATE_S = 0.8;
/** Follows the title while the server does not answer. */
const ENDED = " (ended)";
/** The maximum number of node names listed for a tip. */
const NAMES = 14;
const INFERRED = "The arrows are inferred from the order of the nodes' reports, because the links are encrypted.";
const BADGES = { active: "badge good", competing: "badge warn", stale: "badge bad" };
const PLAY = "M8 5l11 7-11 7z";
const PAUSE = "M8 5v14M16 5v14";

const part = (id) => document.getElementById(id);
const model = new Model();
const graph = new Graph(part("graph"), part("moving"), model);
const tree = new ForkTree(part("tree"), model);
const strip = new Strip(part("strip"), model);
const darkScheme = matchMedia("(prefers-color-scheme: dark)");
/**
 * The playback state. `time` is the network's time in seconds, and `following` keeps it at the present of a live
 * network.
 */
const shown = { time: 0, speed: 1, playing: false, following: false, chosen: null };
/** True while the server does not answer. */
let isEnded = false;
let colours = null;
/** Keys of what is displayed, so that each part is redrawn only when it changes. */
let listed = "";
let figured = "";
let drawn = "";

function usualSpeed() {
  const span = model.now / Math.max(1, model.blocks.length);
  return SPEEDS.findLast((speed) => speed <= span / PACE_S) ?? SPEEDS[0];
}

function setSpeed(speed) {
  shown.speed = speed;
  part("speed").value = String(speed);
}

function play(playing) {
  if (playing && shown.time >= model.now && !model.live) shown.time = 0;
  shown.playing = playing;
  part("play-icon").setAttribute("d", playing ? PAUSE : PLAY);
  part("play").setAttribute("aria-label", playing ? "Pause" : "Play");
}

function follow(following) {
  shown.following = following;
  part("live").setAttribute("aria-pressed", String(following));
  if (following) setSpeed(1);
  play(following || shown.playing);
}

function jump(time) {
  if (time === undefined || time === null) return;
  follow(false);
  shown.time = Math.max(0, Math.min(model.now, time));
}

/** Jumps to the time of the next or the previous block. */
function step(forward) {
  play(false);
  const known = countUntil(model.blocks, shown.time);
  jump(forward ? model.blocks[known]?.at : model.blocks.slice(0, known).findLast((block) => block.at < shown.time)?.at);
}

function choose(block) {
  shown.chosen = block === shown.chosen ? null : block;
  listed = "";
}

// --- the text next to the drawings

function showFigures(state) {
  const figures = [
    ["height", state.best ? number(state.best.height) : "0"],
    ["tips", number(state.on.size)],
    [
      state.lowest > 1 ? `stale above ${number(state.lowest - 1)}` : "stale blocks",
      state.stale === null ? "unknown" : number(state.stale),
    ],
    ["reorgs", number(state.reorganisations)],
    ["traffic", bytes(state.bytes)],
  ];
  const key = figures.join();
  if (key === figured) return;
  figured = key;
  patch(
    part("figures"),
    figures.map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, value))),
  );
}

function showDetails(state) {
  const key = [
    shown.chosen?.number,
    shown.chosen && countUntil(shown.chosen.hops, state.time),
    ...[...state.on].flatMap(([tip, nodes]) => [tip.number, ...nodes]),
    state.states,
    state.known,
    model.lanesKey,
    isEnded && shown.following,
    colours.text,
  ].join();
  if (key === listed) return;
  listed = key;
  patch(part("details"), shown.chosen ? spread(shown.chosen, state) : branches(state));
  for (const canvas of part("details").querySelectorAll("canvas")) drawMark(canvas);
}

/** Returns the list of tips, with the nodes on each. */
function branches(state) {
  const tips = [...state.on].sort(([one, a], [other, b]) => other.height - one.height || b.length - a.length);
  const rows = tips.map(([tip, nodes]) => {
    return h(
      "li",
      null,
      h("canvas", { "data-lane": tip.lane, "data-behind": model.isBehind(tip, state.best), "aria-hidden": "true" }),
      h("strong", null, count(nodes.length, "node")),
      h("span", { class: "names" }, `height ${number(tip.height)} · ${tip.hash.slice(-8)} · ${namesOf(nodes)}`),
    );
  });
  const down = [...state.states.keys()].filter((node) => state.states[node] === "down");
  const downRow =
    down.length > 0 &&
    h(
      "li",
      null,
      h("strong", null, `${count(down.length, "node")} down`),
      h("span", { class: "names" }, namesOf(down)),
    );
  return [h("header", null, h("h2", null, verdict(state, down))), h("ol", { class: "branches" }, rows, downRow)];
}

function namesOf(nodes) {
  const names = nodes
    .slice(0, NAMES)
    .map((each) => model.nodes[each].name)
    .join(", ");
  return nodes.length > NAMES ? `${names} and ${nodes.length - NAMES} more` : names;
}

function verdict(state, down) {
  if (isEnded && shown.following) return "Last known tips";
  if (down.length > 0 && down.length === state.states.length) return "All nodes are down";
  if (state.on.size !== 1) return state.on.size ? "Nodes by tip" : "No blocks yet";
  return down.length > 0 ? "The running nodes agree" : "All nodes agree";
}

function drawMark(canvas) {
  const { context } = fit(canvas);
  const lane = Number(canvas.dataset.lane);
  context.clearRect(0, 0, 18, 18);
  trace(context, lane, 9, 9, 6);
  context.lineWidth = 2;
  context.fillStyle = context.strokeStyle = colours.branches[markOf(lane)];
  context.stroke();
  if (!("behind" in canvas.dataset)) context.fill();
}

/** Returns a block's hash and status, and the list of the messages by which it has spread, with their times. */
function spread(block, state) {
  const status = model.statusOf(block, state);
  const name = (each) => model.nodes[each].name;
  const hops = block.hops.slice(0, countUntil(block.hops, state.time));
  const after = (hop) => seconds(Math.max(0, hop.at - block.at));
  const others = model.nodes.length - 1;
  const half = hops[Math.ceil(others / 2) - 1];
  const facts = [
    `${model.isInferred ? "first reported" : "mined"} by ${model.nodes[block.finder]?.name}`,
    half && `half of the nodes had it after ${after(half)}`,
    hops.length >= others && others > 0
      ? `all after ${after(hops.at(-1))}`
      : `${hops.length} of ${others} others were seen to get it`,
  ];
  const summary = block.finder === null ? "It was not seen to be mined." : facts.filter(Boolean).join(", ");
  return [
    h(
      "header",
      null,
      h("h2", null, `Block ${number(block.height)}`),
      h("span", { class: BADGES[status] ?? "badge" }, status),
      h("button", { class: "close", type: "button", id: "close" }, "Close"),
    ),
    h("p", { class: "summary hex" }, block.hash),
    h("p", { class: "summary quiet" }, summary),
    model.isInferred && hops.length > 0 && h("p", { class: "summary quiet" }, INFERRED),
    h(
      "ol",
      { class: "spread" },
      hops.map((hop) =>
        h(
          "li",
          null,
          `${name(hop.source)} → ${name(hop.target)}`,
          block.finder !== null && h("span", { class: "ms quiet" }, after(hop)),
        ),
      ),
    ),
  ];
}

function clock(time) {
  const minutes = Math.floor(time / 60);
  const hours = Math.floor(minutes / 60);
  const rest = (time % 60).toFixed(1).padStart(4, "0");
  return hours ? `${hours}:${String(minutes % 60).padStart(2, "0")}:${rest.slice(0, 2)}` : `${minutes}:${rest}`;
}

// --- drawing

let before = performance.now();

function frame(now) {
  const passed = Math.min(0.25, (now - before) / 1000);
  before = now;
  if (shown.following) {
    const behind = model.now - LATE_S - shown.time;
    shown.time =
      Math.abs(behind) > 3 ? Math.max(0, model.now - LATE_S) : Math.max(0, shown.time + passed * (1 + 0.5 * behind));
  } else if (shown.playing) {
    shown.time = Math.min(model.now, shown.time + passed * shown.speed);
    if (shown.time >= model.now && !model.live) play(false);
  }
  draw();
  requestAnimationFrame(frame);
}

/** Draws the frame, unless nothing has changed. */
function draw() {
  const key = [shown.time, shown.speed, shown.chosen?.number, model.count, isEnded, innerWidth, innerHeight].join();
  if (colours && key === drawn) return;
  drawn = key;
  colours ??= readColours();
  const state = model.at(shown.time);
  graph.draw(state, colours, shown.speed, shown.chosen);
  tree.draw(state, colours, shown.chosen);
  strip.draw(model.now, colours);
  showFigures(state);
  showDetails(state);
  const slider = part("time");
  slider.max = model.now || 1;
  slider.value = shown.time;
  part("clock").textContent = clock(shown.time);
}

// --- loading the data

function begin() {
  part("title").textContent = model.title;
  document.title = `${model.title} · pychain`;
  part("live").hidden = !model.live;
  part("hint").textContent = model.nodes.some((node) => node.url)
    ? "Click a node to open its explorer, or a block to see how it spread"
    : "Click a block to see how it spread";
  setSpeed(model.live ? 1 : usualSpeed());
  if (model.live) follow(true);
  else play(true);
}

function setEnded(hasEnded) {
  isEnded = hasEnded;
  part("title").textContent = (model.title || "network") + (isEnded ? ENDED : "");
  part("live").hidden = isEnded || !model.live;
}

async function poll() {
  try {
    const response = await fetch(`recording?after=${model.count}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    const news = await response.json();
    // Another network has other nodes and blocks, so nothing that is drawn or chosen may stay.
    if (model.run !== null && news.run !== model.run) return location.reload();
    const first = model.count === 0;
    model.append(news);
    if (first && model.count) begin();
    if (isEnded) setEnded(false);
  } catch {
    setEnded(true);
  }
  if (model.live || !model.count) setTimeout(poll, POLL_MS);
}

for (const speed of SPEEDS) part("speed").append(h("option", { value: speed }, `${speed}×`));
part("speed").addEventListener("change", (event) => {
  follow(false);
  setSpeed(Number(event.target.value));
});
part("time").addEventListener("input", (event) => jump(Number(event.target.value)));
part("play").addEventListener("click", () => {
  const playing = !shown.playing;
  follow(false);
  play(playing);
});
part("back").addEventListener("click", () => step(false));
part("step").addEventListener("click", () => step(true));
part("fork").addEventListener("click", () => jump(nextFork(model.forks, shown.time)?.at));
part("live").addEventListener("click", () => follow(true));
part("details").addEventListener("click", (event) => event.target.closest("#close") && choose(null));
part("tree").addEventListener("click", (event) => {
  const block = tree.blockAt(event.offsetX, event.offsetY);
  if (block) choose(block);
});
part("moving").addEventListener("click", (event) => {
  const found = graph.nodeAt(event.offsetX, event.offsetY);
  const url = model.nodes[found]?.url;
  if (url) open(url, "_blank", "noopener");
});
document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === " " && event.target.closest("button, a")) return;
  const pressed = { " ": "play", ArrowLeft: "back", ArrowRight: "step", f: "fork", l: "live" }[event.key];
  if (!pressed || part(pressed).hidden) return;
  event.preventDefault();
  part(pressed).click();
});
theme(part("theme"), part("theme-icon"));
const repaint = () => {
  colours = null;
};
part("theme").addEventListener("click", repaint);
darkScheme.addEventListener("change", repaint);

const inside = part("recording");
if (inside) {
  // A file gets no further events, even if it was saved from a live network.
  model.append({ ...JSON.parse(inside.textContent), live: false });
  begin();
} else {
  part("save").hidden = false;
  poll();
}
requestAnimationFrame(frame);
