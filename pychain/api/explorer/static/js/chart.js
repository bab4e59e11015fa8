/** A line chart over block heights, with axes and a reading of the point under the pointer. */

import { h, s } from "./dom.js";
import { date, number } from "./format.js";

const HEIGHT_PX = 210;
const MARGIN_PX = 14;
/** The approximate width of one character of a label. */
const CHARACTER_PX = 6.6;
/** The space between the labels and the lines. */
const GAP_PX = 10;
const TOP_PX = 14;
const BOTTOM_PX = 28;
/** The width that each label of the horizontal axis needs. */
const LABEL_PX = 130;

export class LineChart {
  #points = [];
  #width = 0;
  #chosen = null;

  /** `format` turns a value into text. */
  constructor(title, format) {
    this.format = format;
    this.note = h("span", { class: "quiet method" });
    this.reading = h("span", { class: "quiet reading", "aria-live": "off" });
    this.frame = h("div", { class: "chart", tabindex: "0", role: "img" });
    this.element = h(
      "section",
      { class: "card" },
      h("header", null, h("h2", null, title), this.note, this.reading),
      this.frame,
    );
    this.title = title;
    this.frame.addEventListener("pointermove", (event) => this.#point(event));
    this.frame.addEventListener("pointerleave", () => this.#choose(null));
    this.frame.addEventListener("keydown", (event) => this.#key(event));
    this.frame.addEventListener("blur", () => this.#choose(null));
  }

  /**
   * Shows new points, oldest first. Each has `height`, `time` and `value`. A point that covers several blocks may also
   * have their first height in `from`, and their highest value in `peak`. `note` says how the values were computed.
   */
  update({ points, note }) {
    this.#points = points;
    this.note.textContent = points.length < 2 ? "" : note;
    if (this.#chosen >= points.length) this.#chosen = null;
    this.draw();
  }

  /** Draws the chart for the current width. */
  draw() {
    this.#width = this.frame.clientWidth;
    const points = this.#points;
    if (!this.#width || points.length < 2) {
      this.frame.replaceChildren(h("p", { class: "empty" }, "Too few blocks for a chart yet."));
      this.reading.textContent = "";
      this.cursor = null;
      return;
    }
    const values = points.flatMap(({ value, peak }) => [value, peak ?? value]);
    const [low, high, step] = extent(Math.min(...values), Math.max(...values));
    const [first, last] = [points[0].height, points.at(-1).height];
    this.left =
      MARGIN_PX +
      GAP_PX +
      CHARACTER_PX * Math.max(...levelsOf(low, high, step).map((level) => this.format(level).length));
    this.x = (height) => this.left + ((this.#width - this.left - MARGIN_PX) * (height - first)) / (last - first);
    this.y = (value) => TOP_PX + (HEIGHT_PX - TOP_PX - BOTTOM_PX) * (1 - (value - low) / (high - low));
    const path = (field) =>
      `M${points.map((point) => `${this.x(point.height).toFixed(1)} ${this.y(point[field]).toFixed(1)}`).join("L")}`;
    const floor = HEIGHT_PX - BOTTOM_PX;
    this.cursor = s("g", { class: "cursor", visibility: "hidden" }, s("path", {}), s("circle", { r: 4 }));
    this.frame.replaceChildren(
      s(
        "svg",
        { width: this.#width, height: HEIGHT_PX, viewBox: `0 0 ${this.#width} ${HEIGHT_PX}`, "aria-hidden": "true" },
        this.#levels(low, high, step),
        s("path", { class: "area", d: `${path("value")}L${this.x(last)} ${floor}L${this.left} ${floor}Z` }),
        points[0].peak !== undefined && s("path", { class: "peak", d: path("peak") }),
        s("path", { class: "line", d: path("value") }),
        this.#heights(first, last),
        this.cursor,
      ),
    );
    this.#choose(this.#chosen);
  }

  #levels(low, high, step) {
    return levelsOf(low, high, step).map((level) => [
      s("path", { class: "grid", d: `M${this.left} ${this.y(level)}H${this.#width - MARGIN_PX}` }),
      s("text", { x: this.left - GAP_PX, y: this.y(level) + 4, "text-anchor": "end" }, this.format(level)),
    ]);
  }

  #heights(first, last) {
    const count = Math.max(1, Math.min(6, last - first, Math.floor((this.#width - this.left) / LABEL_PX)));
    return Array.from({ length: count + 1 }, (_, index) => {
      const height = Math.round(first + ((last - first) * index) / count);
      const anchor = index === 0 ? "start" : index === count ? "end" : "middle";
      return s(
        "text",
        { x: this.x(height), y: HEIGHT_PX - 8, "text-anchor": anchor },
        `${index ? "" : "block "}${number(height)}`,
      );
    });
  }

  #point(event) {
    if (!this.cursor) return;
    const at = event.clientX - this.frame.getBoundingClientRect().left;
    const distances = this.#points.map((point) => Math.abs(this.x(point.height) - at));
    this.#choose(distances.indexOf(Math.min(...distances)));
  }

  #key(event) {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step || !this.cursor) return;
    event.preventDefault();
    const from = this.#chosen ?? this.#points.length - (step < 0 ? 0 : 1);
    this.#choose(Math.max(0, Math.min(this.#points.length - 1, from + step)));
  }

  #choose(index) {
    this.#chosen = index;
    if (!this.cursor) return;
    const { from, height, time, value, peak } = this.#points.at(index ?? -1);
    const blocks = from < height ? `blocks ${number(from)} to ${number(height)}` : `block ${number(height)}`;
    const highest = peak > value ? `, highest ${this.format(peak)}` : "";
    this.reading.textContent =
      index === null ? `latest: ${this.format(value)}` : `${this.format(value)}${highest} · ${blocks} · ${date(time)}`;
    this.frame.setAttribute("aria-label", `${this.title}: ${this.reading.textContent}`);
    this.cursor.setAttribute("visibility", index === null ? "hidden" : "visible");
    if (index === null) return;
    const [rule, dot] = this.cursor.children;
    rule.setAttribute("d", `M${this.x(height)} ${TOP_PX}V${HEIGHT_PX - BOTTOM_PX}`);
    dot.setAttribute("cx", this.x(height));
    dot.setAttribute("cy", this.y(value));
  }
}

/** Returns the values that get a grid line. */
function levelsOf(low, high, step) {
  return Array.from({ length: Math.round((high - low) / step) + 1 }, (_, index) => low + index * step);
}

/** Returns round bounds and a round step for an axis. It begins at zero unless the values are close together. */
function extent(least, most) {
  if (most <= 0) return [0, 1, 0.5];
  const from = least > most * 0.6 && least < most ? least : 0;
  const raw = (most - from) / 4;
  const unit = 10 ** Math.floor(Math.log10(raw));
  const step = [1, 2, 2.5, 5, 10].map((each) => each * unit).find((each) => each >= raw * 0.999);
  const low = Math.floor(from / step) * step;
  return [low, low + Math.ceil((most - low) / step - 1e-9) * step, step];
}
