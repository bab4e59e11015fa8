/** The network as a graph: nodes coloured by their tip, and messages in transit. */

import { layout } from "./layout.js";
import { fit, markOf, trace } from "./marks.js";
import { countUntil } from "./model.js";

const MARGIN_PX = 52;
const MAX_RADIUS_PX = 26;
const MIN_RADIUS_PX = 5;
/** From this radius on, a node's number fits into it. */
const LABEL_PX = 9;
/** A click this close to a node counts too, because a touch is not exact. */
const REACH_PX = 10;
/** With more links, a cross on each cut one would hide the others. */
const MAX_CROSSES = 150;
/** How long a node that has found a block is marked, in seconds on the screen. */
const GLOW_S = 0.7;
/** A message is animated for at least this long, because a faster one would be invisible. */
const LEAST_S = 0.45;

export class Graph {
  #still;
  #moving;
  #model;
  #drawn = "";
  #places = [];
  #relative = [];
  #placesOf = "";
  #radius = MIN_RADIUS_PX;

  /** still: the canvas of nodes and links, drawn when they change; moving: the one above it, drawn for each frame. */
  constructor(still, moving, model) {
    this.#still = still;
    this.#moving = moving;
    this.#model = model;
  }

  /** Draw a state of the model. speed: seconds of the network per second here. chosen: a block, or null. */
  draw(state, colours, speed, chosen) {
    const { context, width, height } = fit(this.#moving);
    this.#arrange(width, height);
    context.clearRect(0, 0, width, height);
    if (!chosen) {
      this.#drawFinders(context, state, speed, colours);
      this.#drawHops(context, state.time, speed, colours);
    }
    const hops = chosen && countUntil(chosen.hops, state.time);
    const key = [
      state.changes,
      state.known,
      this.#placesOf,
      width,
      height,
      colours.text,
      chosen?.number,
      hops,
      this.#model.lanesKey,
    ].join();
    if (key === this.#drawn) return;
    this.#drawn = key;
    this.#drawStill(state, colours, chosen);
  }

  #drawStill(state, colours, chosen) {
    const { context, width, height } = fit(this.#still);
    context.clearRect(0, 0, width, height);
    context.globalAlpha = chosen ? 0.45 : 1;
    this.#drawWires(context, state.time, colours);
    context.globalAlpha = 1;
    if (chosen) this.#drawWay(context, chosen, state.time, colours);
    this.#drawNodes(context, state, colours, chosen);
  }

  /** The number of the node at a position on the canvas, or null. */
  nodeAt(x, y) {
    const distances = this.#places.map((place) => Math.hypot(place.x - x, place.y - y));
    const nearest = distances.indexOf(Math.min(...distances));
    return distances[nearest] <= this.#radius + REACH_PX ? nearest : null;
  }

  #arrange(width, height) {
    const { nodes, links } = this.#model;
    const key = `${nodes.length} ${links.size}`;
    if (this.#placesOf === `${key} ${width} ${height}`) return;
    if (!this.#placesOf.startsWith(`${key} `)) this.#relative = layout(nodes.length, [...links.values()]);
    this.#placesOf = `${key} ${width} ${height}`;
    const inside = (share, size) => MARGIN_PX + share * (size - 2 * MARGIN_PX);
    this.#places = this.#relative.map(({ x, y }) => ({ x: inside(x, width), y: inside(y, height) }));
    this.#radius = Math.max(MIN_RADIUS_PX, Math.min(MAX_RADIUS_PX, this.#usualDistance() * 0.33));
  }

  /** The median distance from a node to its nearest neighbour, in pixels. */
  #usualDistance() {
    const distance = (one, other) => (one === other ? Infinity : Math.hypot(one.x - other.x, one.y - other.y));
    const nearest = this.#places.map((one) => Math.min(...this.#places.map((other) => distance(one, other))));
    return nearest.sort((one, other) => one - other)[nearest.length >> 1] ?? Infinity;
  }

  #drawWires(context, time, colours) {
    const links = this.#model.linksAt(time);
    context.lineWidth = 1.4;
    for (const { one, other, state } of links) {
      const cut = state === "cut";
      context.strokeStyle = cut ? colours.bad : colours.line;
      context.setLineDash(cut ? [3, 7] : []);
      this.#line(context, one, other);
      if (cut && links.length <= MAX_CROSSES) this.#cross(context, one, other);
    }
    context.setLineDash([]);
  }

  #line(context, one, other) {
    context.beginPath();
    context.moveTo(this.#places[one].x, this.#places[one].y);
    context.lineTo(this.#places[other].x, this.#places[other].y);
    context.stroke();
  }

  /** A cross in the middle of a link. */
  #cross(context, one, other) {
    const x = (this.#places[one].x + this.#places[other].x) / 2;
    const y = (this.#places[one].y + this.#places[other].y) / 2;
    context.setLineDash([]);
    context.lineWidth = 2.5;
    context.beginPath();
    for (const side of [-1, 1]) {
      context.moveTo(x - 5, y - 5 * side);
      context.lineTo(x + 5, y + 5 * side);
    }
    context.stroke();
    context.lineWidth = 1.4;
  }

  #drawHops(context, time, speed, colours) {
    const least = LEAST_S * speed;
    for (const { sent, at, source, target, block } of this.#model.hopsAt(time, least)) {
      const share = (time - sent) / Math.max(at - sent, least);
      const [from, to] = [this.#places[source], this.#places[target]];
      const edge = this.#radius / (Math.hypot(to.x - from.x, to.y - from.y) || 1);
      const along = edge + share * (1 - 2 * edge);
      const x = from.x + along * (to.x - from.x);
      const y = from.y + along * (to.y - from.y);
      if (block) {
        const size = Math.max(4, this.#radius * 0.38);
        context.fillStyle = colours.branches[markOf(block.lane)];
        context.strokeStyle = colours.surface;
        context.lineWidth = 1.5;
        context.beginPath();
        context.rect(x - size, y - size, 2 * size, 2 * size);
        context.fill();
        context.stroke();
      } else {
        context.fillStyle = colours.payment;
        context.beginPath();
        context.arc(x, y, Math.max(2.5, this.#radius * 0.16), 0, 2 * Math.PI);
        context.fill();
      }
    }
  }

  /** Draws an arrow for each hop by which a block has spread so far. */
  #drawWay(context, chosen, time, colours) {
    context.setLineDash([]);
    context.strokeStyle = context.fillStyle = colours.branches[markOf(chosen.lane)];
    for (const { at, source, target } of chosen.hops) {
      if (at > time) break;
      context.lineWidth = 2.5;
      this.#line(context, source, target);
      this.#arrow(context, this.#places[source], this.#places[target]);
    }
  }

  #arrow(context, from, to) {
    const angle = Math.atan2(to.y - from.y, to.x - from.x);
    const back = this.#radius * 1.2;
    const size = Math.max(6, this.#radius * 0.6);
    const tip = { x: to.x - back * Math.cos(angle), y: to.y - back * Math.sin(angle) };
    context.beginPath();
    context.moveTo(tip.x, tip.y);
    for (const side of [-0.45, 0.45]) {
      context.lineTo(tip.x - size * Math.cos(angle + side), tip.y - size * Math.sin(angle + side));
    }
    context.fill();
  }

  #drawNodes(context, state, colours, chosen) {
    const radius = this.#radius;
    const arrivals = chosen && new Map(chosen.hops.map((hop) => [hop.target, hop.at]));
    context.textAlign = "center";
    context.textBaseline = "middle";
    context.font = `600 ${Math.round(radius * 0.85)}px ${colours.font}`;
    this.#places.forEach(({ x, y }, number) => {
      const tip = state.tips[number];
      const lane = tip?.lane ?? 0;
      const colour = tip ? colours.branches[markOf(lane)] : colours.quiet;
      const runs = state.states[number] === "running";
      const behind = !tip || (tip !== state.best && this.#model.isBehind(tip, state.best));
      const unaware =
        arrivals && chosen.finder !== null && chosen.finder !== number && !(arrivals.get(number) <= state.time);
      context.globalAlpha = unaware ? 0.35 : 1;
      trace(context, lane, x, y, radius);
      const full = runs && !behind;
      context.fillStyle = full ? colour : colours.surface;
      context.fill();
      context.lineWidth = Math.max(1.5, radius * 0.16);
      context.strokeStyle = runs ? colour : colours.quiet;
      context.setLineDash(runs ? [] : [3, 3]);
      context.stroke();
      context.setLineDash([]);
      if (radius < LABEL_PX) return;
      context.fillStyle = full ? colours.surface : runs ? colours.text : colours.quiet;
      context.fillText(
        { down: "×", paused: "II" }[state.states[number]] ?? labelOf(this.#model.nodes[number].name),
        x,
        y + radius * 0.06,
      );
    });
    context.globalAlpha = 1;
  }

  /** A ring that grows around each node that has just found a block. */
  #drawFinders(context, { time, known }, speed, colours) {
    context.lineWidth = 3;
    for (let index = known - 1; index >= 0; index -= 1) {
      const block = this.#model.blocks[index];
      const share = (time - block.at) / (GLOW_S * speed);
      if (share >= 1) break;
      if (block.finder === null) continue;
      const { x, y } = this.#places[block.finder];
      context.globalAlpha = 1 - share;
      context.beginPath();
      context.arc(x, y, this.#radius * (1.2 + 1.4 * share), 0, 2 * Math.PI);
      context.strokeStyle = colours.branches[markOf(block.lane)];
      context.stroke();
    }
    context.globalAlpha = 1;
  }
}

/** Returns a label that fits into a node: the number at the end of its name, or else the start of the name. */
function labelOf(name) {
  return /\d+$/.exec(name)?.[0] ?? name.slice(0, 2);
}
