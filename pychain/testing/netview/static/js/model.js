/** What has happened in a network, and its state at any moment. Times are in seconds. */

import { lanesOf } from "../explorer/js/tree.js";

/** Blocks below the highest one that get a lane of their own. */
const TREE_BLOCKS = 2_000;

/** The number of entries of a list in the order of `at` that are not later than `time`. */
export function countUntil(list, time) {
  let low = 0;
  let high = list.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (list[middle].at <= time) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The last entry that is not later than `time`. */
export function lastUntil(list, time) {
  return list[countUntil(list, time) - 1];
}

export class Model {
  constructor() {
    this.#clear();
  }

  #clear() {
    this.title = "";
    this.live = false;
    this.run = null;
    this.now = 0;
    this.count = 0;
    /** {number, name, url, tips: [{at, block}], states: [{at, state}]} */
    this.nodes = [];
    /** {number, hash, height, previousblockhash, finder, at, lane, hops: [hop]}, in the order in which they were known. */
    this.blocks = [];
    /** {one, other, states: [{at, state}]} by "one-other". */
    this.links = new Map();
    /** The times of all changes of links, and of nodes and their tips. */
    this.linkChanges = [];
    this.nodeChanges = [];
    /** {at, sent, source, target, block}, by arrival; `block` is null for transfers. */
    this.hops = [];
    this.reorganisations = [];
    this.traffic = [];
    /** The first blocks of competing branches. */
    this.forks = [];
    this.longest = 0;
    this.byHash = new Map();
    this.main = null;
  }

  /** Adds the events of a server response, or a whole recording. */
  append(news) {
    if (news.whole) this.#clear();
    const known = this.blocks.length;
    this.title = news.title;
    this.live = news.live;
    this.run = news.run;
    this.now = news.now;
    this.count = news.count;
    for (const [kind, ...fields] of news.happenings) this[`_${kind}`](...fields);
    if (this.blocks.length > known) this.#draw();
  }

  _node(at, name, url) {
    this.nodes.push({ number: this.nodes.length, name, url, tips: [], states: [] });
  }

  _block(at, hash, height, previousblockhash, finder) {
    const block = { number: this.blocks.length, at, hash, height, previousblockhash, finder, lane: 0, hops: [] };
    this.blocks.push(block);
    this.byHash.set(hash, block);
  }

  _tip(at, node, block, left) {
    this.nodes[node].tips.push({ at, block: this.blocks[block] });
    this.nodeChanges.push({ at });
    if (left) this.reorganisations.push({ at, node, left });
  }

  _hop(at, sent, source, target, block) {
    const hop = { at, sent, source, target, block: block === null ? null : this.blocks[block] };
    this.hops.push(hop);
    hop.block?.hops.push(hop);
    this.longest = Math.max(this.longest, at - sent);
  }

  _link(at, one, other, state) {
    const key = `${one}-${other}`;
    if (!this.links.has(key)) this.links.set(key, { one, other, states: [] });
    this.links.get(key).states.push({ at, state });
    this.linkChanges.push({ at, state });
  }

  _state(at, node, state) {
    this.nodes[node].states.push({ at, state });
    this.nodeChanges.push({ at });
  }

  _bytes(at, total) {
    this.traffic.push({ at, total });
  }

  /**
   * Give each block its lane: 0 for the main chain, and one for each competing branch. The main chain stays the same as
   * long as some node is on it, so that colours do not change each time that two halves overtake each other.
   */
  #draw() {
    const tips = this.nodes.map((node) => node.tips.at(-1)?.block).filter(Boolean);
    const onMain = this.main ? tips.filter((tip) => this.#descends(tip, this.main)) : [];
    const highest = (blocks) => blocks.reduce((best, block) => (block.height > best.height ? block : best));
    if (onMain.length) this.main = highest(onMain);
    else if (tips.length && !tips.includes(this.main)) this.main = highest(tips);
    const active = new Set();
    for (let block = this.main; block; block = this.byHash.get(block.previousblockhash)) active.add(block);
    const recent = this.blocks.slice(-TREE_BLOCKS);
    for (const block of recent) block.status = active.has(block) ? "active" : "valid-fork";
    recent.sort((one, other) => one.height - other.height || one.number - other.number);
    const { lanes } = lanesOf(recent);
    this.forks = [];
    for (const block of recent) {
      block.lane = lanes.get(block.hash) ?? -1;
      const parent = this.byHash.get(block.previousblockhash);
      if (block.status !== "active" && parent?.status !== "valid-fork") this.forks.push(block);
    }
    this.forks.sort((one, other) => one.at - other.at);
  }

  #descends(block, ancestor) {
    let each = block;
    while (each && each.height > ancestor.height) each = this.byHash.get(each.previousblockhash);
    return each === ancestor;
  }

  /** The network at a moment. `on` maps each tip to its nodes that are not down, and `best` is the highest of these tips. */
  at(time) {
    const on = new Map();
    const tips = this.nodes.map((node) => lastUntil(node.tips, time)?.block ?? null);
    const states = this.nodes.map((node) => lastUntil(node.states, time)?.state ?? "running");
    let best = null;
    tips.forEach((tip, number) => {
      if (!tip || states[number] === "down") return;
      if (!on.has(tip)) on.set(tip, []);
      on.get(tip).push(number);
      if (!best || tip.height > best.height || (tip.height === best.height && tip.lane < best.lane)) best = tip;
    });
    // A node that is down still has its chain, which wins after a restart if it is the longest.
    const height = Math.max(0, ...tips.map((tip) => tip?.height ?? 0));
    best ??= tips.find((tip) => tip?.height === height) ?? null;
    const known = countUntil(this.blocks, time);
    const lowest = this.blocks[0]?.height ?? 0;
    return {
      time,
      tips,
      states,
      on,
      best,
      known,
      stale: best ? Math.max(0, known - (height - lowest + 1)) : 0,
      reorganisations: countUntil(this.reorganisations, time),
      bytes: lastUntil(this.traffic, time)?.total ?? 0,
      /** Changes whenever the drawing of the nodes and links changes. */
      changes: countUntil(this.linkChanges, time) + countUntil(this.nodeChanges, time),
    };
  }

  /** Whether a tip is an ancestor of another, so that its nodes only lack blocks. */
  isBehind(tip, best) {
    return tip !== best && this.#descends(best, tip);
  }

  /** The links at a moment, with their states; closed ones are left out. */
  linksAt(time) {
    const found = [];
    for (const { one, other, states } of this.links.values()) {
      const state = lastUntil(states, time)?.state ?? "closed";
      if (state !== "closed") found.push({ one, other, state });
    }
    return found;
  }

  /** The messages that are visible at a moment, if each is shown for `least` seconds or more. */
  hopsAt(time, least) {
    const shown = [];
    for (let index = countUntil(this.hops, time - least); index < this.hops.length; index += 1) {
      const hop = this.hops[index];
      if (hop.at > time + this.longest) break;
      if (hop.sent <= time && time < Math.max(hop.at, hop.sent + least)) shown.push(hop);
    }
    return shown;
  }
}
