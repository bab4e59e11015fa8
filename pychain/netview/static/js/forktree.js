/**
 * The fork tree of all nodes together: heights from left to right, the newest at the right, with the number of nodes on
 * each tip.
 */

import { countUntil } from "./model.js";
import { fit, markOf, trace } from "./marks.js";

const PITCH_PX = 34;
/** The smallest distance between heights. The tree is compressed down to it to show where a deep fork begins. */
const LEAST_PITCH_PX = 11;
const LANE_PX = 44;
const SIZE_PX = 8.5;
const TOP_PX = 34;
const RIGHT_PX = 26;
const LABEL_PX = 30;

export class ForkTree {
  #canvas;
  #model;
  #shown = [];
  #drawn = "";
  #size = SIZE_PX;

  constructor(canvas, model) {
    this.#canvas = canvas;
    this.#model = model;
  }

  /** Draw a state, if it looks different from the last one. */
  draw(state, colours, chosen) {
    const { context, width, height } = fit(this.#canvas);
    const key = [
      state.known,
      state.best?.number,
      ...[...state.on].flatMap(([tip, nodes]) => [tip.number, nodes.length]),
      chosen?.number,
      width,
      height,
      colours.text,
      this.#model.lanesKey,
    ].join();
    if (key === this.#drawn) return;
    this.#drawn = key;
    context.clearRect(0, 0, width, height);
    this.#shown = [];
    if (!state.best) return;
    const top = this.#model.blocks[state.known - 1].highest;
    const { scale } = colours;
    const span = top - this.#lowestFork(state, top) + 2;
    const pitch = Math.max(LEAST_PITCH_PX, Math.min(PITCH_PX, (width - 2 * RIGHT_PX) / span / scale)) * scale;
    const left = (block) => width - RIGHT_PX - (top - block.height) * pitch;
    const columns = Math.ceil((width - RIGHT_PX) / pitch) + 1;
    const blocks = Array.from({ length: columns }, (_, column) => this.#model.byHeight.get(top - column) ?? []).flat();
    const visible = blocks.filter((block) => block.number < state.known && block.lane >= 0).reverse();
    const lanes = Math.max(...visible.map((block) => block.lane));
    const lane = Math.min(LANE_PX * scale, (height - TOP_PX - 34) / Math.max(1, lanes));
    const place = (block) => ({ x: left(block), y: TOP_PX * scale + block.lane * lane });
    this.#size = Math.min(SIZE_PX * scale, pitch * 0.36);
    for (const block of visible) this.#edge(context, block, place, colours);
    for (const block of visible) this.#block(context, block, place(block), state, colours, chosen);
    this.#heights(context, top, pitch, width, height, colours);
  }

  /** The height of the oldest fork between two current tips. */
  #lowestFork(state, top) {
    let lowest = top;
    for (const tip of state.on.keys()) {
      let each = tip;
      while (each && each.lane > 0) each = this.#model.byHash.get(each.previousblockhash);
      lowest = Math.min(lowest, each?.height ?? tip.height);
    }
    return lowest;
  }

  /** The block at a position on the canvas, or null. */
  blockAt(x, y) {
    const distance = (each) => Math.hypot(each.x - x, each.y - y);
    const nearest = this.#shown.reduce((best, each) => (best && distance(best) <= distance(each) ? best : each), null);
    return nearest && distance(nearest) <= PITCH_PX / 2 ? nearest.block : null;
  }

  #edge(context, block, place, colours) {
    const parent = this.#model.byHash.get(block.previousblockhash);
    if (!parent || parent.lane < 0) return;
    const [from, to] = [place(parent), place(block)];
    const middle = (from.x + to.x) / 2;
    context.strokeStyle = colours.branches[markOf(block.lane)];
    context.lineWidth = block.lane === 0 ? 3 : 2;
    context.beginPath();
    context.moveTo(from.x, from.y);
    context.bezierCurveTo(middle, from.y, middle, to.y, to.x, to.y);
    context.stroke();
  }

  #block(context, block, { x, y }, state, colours, chosen) {
    const nodes = state.on.get(block)?.length ?? 0;
    const colour = colours.branches[markOf(block.lane)];
    const size = this.#size;
    trace(context, block.lane, x, y, size);
    context.fillStyle = nodes || block.lane === 0 ? colour : colours.surface;
    context.fill();
    context.strokeStyle = colour;
    context.lineWidth = 2;
    context.stroke();
    if (block === chosen) {
      context.beginPath();
      context.arc(x, y, size + 5, 0, 2 * Math.PI);
      context.strokeStyle = colours.text;
      context.stroke();
    }
    if (nodes) {
      context.fillStyle = colours.text;
      context.font = `600 ${12 * colours.scale}px ${colours.font}`;
      context.textAlign = "center";
      context.fillText(`${nodes}`, x, y - size - 7);
    }
    this.#shown.push({ x, y, block });
  }

  #heights(context, top, pitch, width, height, colours) {
    context.fillStyle = colours.quiet;
    context.font = `${11 * colours.scale}px ${colours.font}`;
    context.textAlign = "center";
    const step = Math.ceil((LABEL_PX * colours.scale) / pitch);
    for (let each = top; each >= 0; each -= step) {
      const x = width - RIGHT_PX - (top - each) * pitch;
      if (x < 0) return;
      context.fillText(String(each), x, height - 8);
    }
  }
}

/** The first fork after a moment; after the last one comes the first again. */
export function nextFork(forks, time) {
  return forks[countUntil(forks, time)] ?? forks[0] ?? null;
}
