/** The strip behind the slider: when blocks came, when the network was forked, and when links were cut. */

import { fit, markOf } from "./marks.js";

export class Strip {
  #canvas;
  #model;
  #drawn = "";

  constructor(canvas, model) {
    this.#canvas = canvas;
    this.#model = model;
  }

  draw(end, colours) {
    const { context, width, height } = fit(this.#canvas);
    const { blocks, lanesKey, linkChanges } = this.#model;
    const key = [lanesKey, linkChanges.length, end, width, colours.text].join();
    if (key === this.#drawn) return;
    this.#drawn = key;
    context.clearRect(0, 0, width, height);
    const x = (time) => (time / Math.max(end, 1e-9)) * width;
    context.fillStyle = colours.bad;
    context.globalAlpha = 0.16;
    for (const [from, to] of this.#cuts(end)) context.fillRect(x(from), 0, Math.max(2, x(to) - x(from)), height);
    context.globalAlpha = 1;
    for (const block of blocks) {
      const rival = block.lane !== 0;
      context.fillStyle = colours.branches[markOf(block.lane)];
      context.fillRect(x(block.at), rival ? 0 : height * 0.55, rival ? 2.5 : 1.5, rival ? height * 0.5 : height * 0.45);
    }
  }

  /** The spans in which some link was cut. */
  #cuts(end) {
    const spans = [];
    for (const { states } of this.#model.links.values()) {
      states.forEach(({ at, state }, index) => {
        if (state === "cut") spans.push([at, states[index + 1]?.at ?? end]);
      });
    }
    spans.sort((one, other) => one[0] - other[0]);
    const joined = [];
    for (const span of spans) {
      const last = joined.at(-1);
      if (last && span[0] <= last[1]) last[1] = Math.max(last[1], span[1]);
      else joined.push(span);
    }
    return joined;
  }
}
