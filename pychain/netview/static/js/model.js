/** What has happened in a network, and its state at any moment. Times are in seconds. */

import { lanesOf } from "../explorer/js/tree.js";

/** Nodes that stop within this many seconds count as stopped together, as by `devnet down`. */
const TOGETHER_S = 2;
/** The kinds of event that can change which chain is the main one. */
const CHAIN_EVENTS = new Set(["block", "tip", "state"]);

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

/** The first of the highest blocks, or null if there is none. */
function highest(blocks) {
  return blocks.reduce((best, block) => (best && best.height >= block.height ? best : block), null);
}

/** A block's height without its lowest bit that is set. */
const skipHeightOf = ({ height }) => height & (height - 1);

export class Model {
  constructor() {
    this.#clear();
  }

  #clear() {
    this.title = "";
    this.live = false;
    /** Whether the hops are inferred from the order in which the nodes have reported a block. */
    this.isInferred = false;
    this.run = null;
    this.now = 0;
    this.count = 0;
    /**
     * {number, name, url, tips: [{at, block}], states: [{at, state}], mined: [block]}. No tip has had the blocks in
     * `mined` yet.
     */
    this.nodes = [];
    /**
     * {number, hash, height, previousblockhash, finder, at, lane, hops: [hop]}, in the order in which they were known.
     * A block's `lowest` and `highest` are the heights, and `isOneTree` the shape, of all blocks up to itself.
     */
    this.blocks = [];
    this.byHeight = new Map();
    /** The hashes of the parents that are not recorded. */
    this.missing = new Set();
    /** The blocks outside the main chain, and those that have no lane yet. */
    this.rivals = [];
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
    this.title = news.title;
    this.live = news.live;
    this.isInferred = news.inferred;
    this.run = news.run;
    this.now = news.now;
    this.count = news.count;
    for (const [kind, ...fields] of news.happenings) this[`_${kind}`](...fields);
    if (news.happenings.some(([kind]) => CHAIN_EVENTS.has(kind))) this.#assignLanes();
  }

  /** Changes whenever the lane of a block may have changed. */
  get lanesKey() {
    return `${this.blocks.length} ${this.main?.number}`;
  }

  _node(_at, name, url) {
    this.nodes.push({ number: this.nodes.length, name, url, tips: [], states: [], mined: [] });
  }

  _block(at, hash, height, previousblockhash, finder) {
    const block = { number: this.blocks.length, at, hash, height, previousblockhash, finder, lane: 0, hops: [] };
    block.lowest = Math.min(height, this.blocks.at(-1)?.lowest ?? height);
    block.highest = Math.max(height, this.blocks.at(-1)?.highest ?? height);
    this.blocks.push(block);
    this.byHash.set(hash, block);
    this.nodes[finder]?.mined.push(block);
    this.rivals.push(block);
    if (!this.byHeight.has(height)) this.byHeight.set(height, []);
    this.byHeight.get(height).push(block);
    this.missing.delete(hash);
    if (!this.#parentOf(block)) this.missing.add(previousblockhash);
    block.isOneTree = this.missing.size === 1;
  }

  _tip(at, node, block, left) {
    this.#backdateMinedBlocks(this.nodes[node], this.blocks[block]);
    this.nodes[node].tips.push({ at, block: this.blocks[block] });
    this.nodeChanges.push({ at });
    if (left) this.reorganisations.push({ at, node, left });
  }

  /** A node reports a tip only once it has stored it, but it has been on its own blocks since it mined them. */
  #backdateMinedBlocks(node, tip) {
    const { tips, mined } = node;
    for (const block of mined.filter((each) => this.#descends(tip, each))) {
      while (tips.at(-1)?.at > block.at && this.#descends(block, tips.at(-1).block)) tips.pop();
      tips.push({ at: Math.max(block.at, tips.at(-1)?.at ?? 0), block });
    }
    node.mined = mined.filter((each) => each !== tip && this.#descends(each, tip));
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
   * long as a running node is on it, so that colours do not change each time that two halves overtake each other.
   */
  #assignLanes() {
    const deciding = this.#decidingTips(Infinity);
    const onMain = this.main ? deciding.filter((tip) => this.#descends(tip, this.main)) : [];
    const oldMain = this.main;
    this.main = this.#extend(highest(onMain) ?? highest(deciding), Infinity);
    const isOnMain = (block) => this.main !== null && this.#descends(this.main, block);
    // All other blocks stay on the main chain, so an update does not have to visit them.
    const changing = new Set(this.rivals);
    for (let block = oldMain; block && !isOnMain(block); block = this.#parentOf(block)) changing.add(block);
    for (const block of changing) block.lane = 0;
    this.rivals = [...changing].filter((block) => !isOnMain(block));
    this.rivals.sort((one, other) => one.height - other.height || one.number - other.number);
    const { lanes } = lanesOf(this.rivals);
    for (const block of this.rivals) block.lane = lanes.get(block.hash) ?? -1;
    this.forks = this.rivals.filter((block) => !this.#parentOf(block)?.lane).sort((one, other) => one.at - other.at);
  }

  /** The tips of the nodes that run at a moment. If none does, the tips of those that ran last. */
  #decidingTips(time) {
    const nodes = this.nodes.filter((node) => lastUntil(node.tips, time));
    const stopTimes = nodes.map((node) => {
      const change = lastUntil(node.states, time);
      return change && change.state !== "running" ? change.at : Infinity;
    });
    const latest = Math.max(...stopTimes);
    return nodes
      .filter((_, index) => stopTimes[index] >= latest - TOGETHER_S)
      .map((node) => lastUntil(node.tips, time).block);
  }

  /**
   * The highest tip that continues the chain of `block`. The blocks of a stopped node are not lost until others
   * compete.
   */
  #extend(block, time) {
    const tips = this.nodes.map((node) => lastUntil(node.tips, time)?.block);
    return block && highest(tips.filter((tip) => tip && this.#descends(tip, block)));
  }

  #parentOf(block) {
    return this.byHash.get(block.previousblockhash);
  }

  /**
   * Returns true if a block is `ancestor` or descends from it.
   *
   * As in Bitcoin's skip list, a block's `skip` is its ancestor at `skipHeightOf(block)`. The walks fill these in,
   * because a parent may be recorded after its child.
   */
  #descends(block, ancestor) {
    const withoutSkip = [];
    let each = block;
    while (each && each.height > ancestor.height) {
      if (!each.skip) withoutSkip.push(each);
      each = each.skip?.height >= ancestor.height ? each.skip : this.#parentOf(each);
      while (withoutSkip.length > 0 && skipHeightOf(withoutSkip.at(-1)) === each?.height) withoutSkip.pop().skip = each;
    }
    return each === ancestor;
  }

  /**
   * The network at a moment. `on` maps each tip to its nodes that are not down, and `best` is the highest of these
   * tips.
   * `head` ends the longest chain through `best`, and `stale` counts the blocks outside that chain,
   * from the height `lowest` on. It is null until the blocks that join all branches are recorded.
   */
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
    const head = this.#extend(best ?? highest(this.#decidingTips(time)), time);
    const known = countUntil(this.blocks, time);
    const { lowest = 0, isOneTree = true } = this.blocks[known - 1] ?? {};
    const stale = head ? known - (head.height - lowest + 1) : 0;
    return {
      time,
      tips,
      states,
      on,
      best: best ?? head,
      head,
      known,
      lowest,
      stale: isOneTree ? stale : null,
      reorganisations: countUntil(this.reorganisations, time),
      bytes: lastUntil(this.traffic, time)?.total ?? 0,
      /** Changes whenever the drawing of the nodes and links changes. */
      changes: countUntil(this.linkChanges, time) + countUntil(this.nodeChanges, time),
    };
  }

  /**
   * The fate of a block in a state from `at`: `not mined yet`, `active`, `competing` while the nodes that are not down
   * disagree about it, `stale`, or `unknown` until all branches are joined.
   */
  statusOf(block, { known, on, head, stale }) {
    if (block.number >= known) return "not mined yet";
    if (stale === null) return "unknown";
    const tips = [...on.keys()];
    const holders = tips.filter((tip) => this.#descends(tip, block));
    const hasRival = tips.some((tip) => !holders.includes(tip) && !this.#descends(block, tip));
    if (holders.length) return hasRival ? "competing" : "active";
    return head && this.#descends(head, block) ? "active" : "stale";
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

  /**
   * The messages that are visible at a moment, if each is shown for `least` seconds or more, but only until its link is
   * cut.
   */
  hopsAt(time, least) {
    const shown = [];
    for (let index = countUntil(this.hops, time - least); index < this.hops.length; index += 1) {
      const hop = this.hops[index];
      if (hop.at > time + this.longest) break;
      if (hop.sent <= time && time < Math.max(hop.at, hop.sent + least) && !this.#isCut(hop, time)) shown.push(hop);
    }
    return shown;
  }

  #isCut({ source, target }, time) {
    const link = this.links.get(`${Math.min(source, target)}-${Math.max(source, target)}`);
    return lastUntil(link?.states ?? [], time)?.state === "cut";
  }
}
