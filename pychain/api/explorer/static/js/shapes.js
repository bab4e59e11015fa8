/**
 * Results, rows and arguments, shown by their shape. Any sender chooses them, so they are only ever inserted as text.
 * Only a real name becomes a link, so no text can imitate one.
 */

import { h, quiet, s } from "./dom.js";
import { splitInvisible, visible } from "./format.js";
import { entriesOf, isObject } from "./json.js";
import { nameOf } from "./names.js";
import { accountLink } from "./parts.js";
import { innerOf, kindOf, labelOf } from "./values.js";

/** Matches what may be an address within a text: a whole word that ends like one. */
const ADDRESS_IN_TEXT = /(?<![a-z0-9])([a-z0-9]{1,83}1[a-z0-9]{58})(?![a-z0-9])/;
/** A list of objects that share few keys would have a mostly empty table, whose size grows with its square. */
const MAX_COLUMNS = 50;
/** A longer text gets a minimum width, so that a narrow table does not put each word on a line of its own. */
const SHORT_TEXT = 12;

const isNumber = (value) => typeof value === "number" || typeof value === "bigint";
const nothing = (text) => h("span", { class: "nothing" }, text);

/**
 * Returns the elements for a value.
 *
 * schema: its type, if that is known. A `str` then stays text even if it is an address.
 * isExact: true for a value that a person is about to sign. Every invisible character is then an escape.
 */
export function shape(value, { schema = null, isExact = false } = {}) {
  const type = schema && innerOf(schema);
  if (typeof value === "string") return textShape(value, type, isExact);
  if (typeof value !== "object" || value === null) return scalar(value);
  if (Object.keys(value).length === 0) return nothing("empty");
  const inside = (each, key) => shape(each, { schema: partType(type, key), isExact });
  const showKey = (key, owner) => (owner?.properties && partType(owner, key) ? labelOf(key) : shape(key));
  if (isObject(value)) return pairs(value, (key) => showKey(key, type), inside, !isExact && !type);
  const keys = sharedKeys(value);
  if (keys === null)
    return h(
      "ul",
      { class: "shape" },
      value.map((each, index) => h("li", null, inside(each, index))),
    );
  const part = (row, key, index) => shape(row[key], { schema: partType(partType(type, index), key), isExact });
  const titles = value.some(isObject) ? keys.map((key) => showKey(key, partType(type, 0))) : [];
  const cells = (row, index) =>
    keys.map((key) => (row === null ? scalar(null) : Object.hasOwn(row, key) ? part(row, key, index) : null));
  return grid(titles, value.map(cells));
}

/** Returns the type of an item or a field, or null if it is unknown. A refused or an old call need not fit its type. */
export function partType(type, key) {
  const parts = type?.properties ?? type?.prefixItems ?? {};
  const schema = type?.items ?? (Object.hasOwn(parts, key) && typeof parts[key] === "object" ? parts[key] : null);
  return schema && innerOf(schema);
}

/**
 * Returns the keys or indexes of a list of objects or of lists, in which None may stand too. Returns null for other
 * lists.
 */
function sharedKeys(list) {
  const rows = list.filter((row) => row !== null);
  if (!rows.every(isObject) && !rows.every(Array.isArray)) return null;
  const keys = [...new Set(rows.flatMap((row) => entriesOf(row).map(([key]) => key)))];
  return keys.length > 0 && (keys.length <= MAX_COLUMNS || rows.every((row) => Object.keys(row).length === keys.length))
    ? keys
    : null;
}

function scalar(value) {
  if (value === null) return nothing("–");
  return isNumber(value) ? h("span", { class: "figure" }, String(value)) : h("span", null, value ? "yes" : "no");
}

function textShape(text, type, isExact) {
  const kind = type && kindOf(type);
  if (kind !== "str" && nameOf(text)) return accountLink(text);
  if (kind === "Address" && new RegExp(type.pattern).test(text))
    return isExact ? h("span", { class: "text hex" }, text) : accountLink(text);
  if (!isExact)
    return h("span", { class: text.length > SHORT_TEXT ? "text lengthy" : "text", dir: "auto" }, visible(text));
  const pieces = splitInvisible(text).map((piece, index) =>
    index % 2 ? h("span", { class: "escape" }, piece) : piece,
  );
  return text === "" ? nothing("empty text") : h("span", { class: "text", dir: "auto" }, pieces);
}

/** Returns true for an object whose values are all numbers, of which none is negative. */
export const isTally = (value) => isObject(value) && Object.values(value).every((each) => isNumber(each) && each >= 0);

/** Returns an object as a table of two columns. If it `mayHaveBars` and is a tally, it has bars, the longest first. */
function pairs(object, showKey, showValue, mayHaveBars) {
  const entries = entriesOf(object);
  const hasBars = mayHaveBars && isTally(object);
  if (hasBars) entries.sort(([, one], [, other]) => (other > one) - (other < one));
  const most = hasBars ? entries.reduce((found, [, value]) => Math.max(found, Number(value)), 0) : 0;
  // Every number is as wide as the longest, so that all bars have the same scale.
  const width = hasBars ? entries.reduce((found, [, value]) => Math.max(found, String(value).length), 0) : 0;
  const row = ([key, value]) => {
    const shown = showValue(value, key);
    if (hasBars) shown.dataset.padding = "0".repeat(width - String(value).length);
    const cell = hasBars ? h("div", { class: "measure" }, bar(most && Number(value) / most), shown) : shown;
    return h(
      "tr",
      null,
      h("th", { scope: "row" }, key === "" ? nothing("empty text") : showKey(key)),
      h("td", null, cell),
    );
  };
  return h("table", { class: hasBars ? "shape pairs bars" : "shape pairs" }, h("tbody", null, entries.map(row)));
}

function bar(share) {
  return s(
    "svg",
    { class: "bar", "aria-hidden": "true" },
    s("rect", { width: `${100 * share}%`, height: "100%", rx: 5 }),
  );
}

/**
 * Returns a table of elements. A title may be null, and without any title the table has no header. `classes` are the
 * rows'.
 */
export function grid(titles, rows, { label = null, keys = [], classes = [] } = {}) {
  const isNumeric = (column) =>
    rows.some((row) => row[column]?.className === "figure") &&
    rows.every((row) => ["figure", "nothing", undefined].includes(row[column]?.className));
  const kinds = (rows[0] ?? []).map((_, column) => (isNumeric(column) ? "number" : null));
  const title = (text, column) =>
    text === null || text.textContent === "" ? h("td") : h("th", { scope: "col", class: kinds[column] }, text);
  return h(
    "table",
    { class: "shape", "aria-label": label },
    titles.some((text) => text !== null) && h("thead", null, h("tr", null, titles.map(title))),
    h(
      "tbody",
      null,
      rows.map((row, index) =>
        h(
          "tr",
          { "data-key": keys[index], class: classes[index] },
          row.map((cell, column) => h("td", { class: kinds[column] }, cell)),
        ),
      ),
    ),
  );
}

/** Wraps a shape that may be wider than the screen. A keyboard can scroll only what it can focus. */
export function framed(element) {
  return h("div", { class: "framed", tabindex: element.matches("table, ul") && "0" }, element);
}

/** Returns a value for a list, on one line. */
export function inline(value) {
  const joined = (items) => items.flatMap((item, index) => (index ? [", ", item] : [item]));
  const inner = (each) => (typeof each === "object" && each !== null ? ["(", inline(each), ")"] : inline(each));
  if (Array.isArray(value)) return joined(value.map(inner));
  if (isObject(value)) return joined(entriesOf(value).map(([key, each]) => [quiet(inline(key), ": "), inner(each)]));
  if (typeof value !== "string") return scalar(value);
  return nameOf(value) ? accountLink(value) : h("bdi", null, visible(value));
}

/** Returns a sentence, such as the reason of a refusal, with a link in place of each named address. */
export function withNames(text) {
  return visible(text)
    .split(ADDRESS_IN_TEXT)
    .map((piece, index) => (index % 2 && nameOf(piece) ? accountLink(piece) : piece));
}

/**
 * Returns a docstring as plain text, or null. Lines that the author only wrapped are joined, so that they fit a phone.
 */
export function docstring(text) {
  return text ? h("p", { class: "about" }, visible(text.replace(/(?<=[^\n])\n(?![\s*-]|\d+[.)] )/g, " "))) : null;
}
