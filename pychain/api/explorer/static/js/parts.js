/** The components of pages. */

import { h, icon, s } from "./dom.js";
import { ago, bytes, coins, date, number, percent } from "./format.js";
import { nameOf } from "./names.js";

/** The number of colours that style.css has for addresses. */
const HUES = 8;

/** A Unix time as "12 s ago", kept up to date by `tick`; the date is in its title. */
export function since(time) {
  const shown = h("time", { datetime: iso(time), "data-time": time, title: date(time) });
  shown.textContent = ago(time);
  return shown;
}

/** A Unix time as a date in the reader's own zone. */
export const dated = (time) => h("time", { datetime: iso(time) }, date(time));

/** Update all relative times. */
export function tick() {
  const now = Date.now() / 1000;
  for (const shown of document.querySelectorAll("time[data-time]")) {
    const text = ago(Number(shown.dataset.time), now);
    if (shown.textContent !== text) shown.textContent = text;
  }
}

function iso(time) {
  const moment = new Date(time * 1000);
  return Number.isNaN(moment.getTime()) ? null : moment.toISOString();
}

/**
 * Returns a hash or an address that loses its middle if there is no room. `href` makes it a link, and `copy` adds a
 * copy button. If it is not a link, a click shows all of it.
 */
export function long(text, { href = null, copy = false, hue = null } = {}) {
  const parts = [h("span", { class: "head" }, text.slice(0, -6)), h("span", { class: "tail" }, text.slice(-6))];
  const shown = href
    ? h("a", { class: "long", href, title: text, "aria-label": text, "data-hue": hue }, parts)
    : h("span", { class: "long", title: text }, parts);
  return copy ? h("span", { class: "copied-from" }, shown, copyButton(text)) : shown;
}

export const blockLink = (hash) => long(hash, { href: `#/block/${hash}` });
export const transactionLink = (txid) => long(txid, { href: `#/tx/${txid}` });
export const heightLink = (height, hash) =>
  h("a", { class: "height", href: `#/block/${hash ?? height}` }, number(height));

/**
 * Returns a link with an account's name, or else its address. A coloured dot helps the reader to recognise it in a
 * list.
 */
export function accountLink(address) {
  const [href, hue, name] = [`#/account/${address}`, hueOf(address), nameOf(address)];
  return name
    ? h("a", { class: "long named", href, title: address, "data-hue": hue }, h("span", { class: "head" }, name))
    : long(address, { href, hue });
}

function hueOf(address) {
  return [...address].reduce((sum, character) => sum + character.charCodeAt(0), 0) % HUES;
}

/** Returns a bar that is filled to `share`, from 0 to 1. A very small share is still visible. */
export function bar(share) {
  const track = s("rect", { class: "track", width: "100%", height: "100%", rx: 3 });
  return s(
    "svg",
    { class: "bar", "aria-hidden": "true" },
    track,
    s("rect", { width: `${Math.max(1, share * 100)}%`, height: "100%", rx: 3 }),
  );
}

/** Returns how full a block is, as a bar and a percentage of the size limit. */
export function fullness({ size, max_size: limit }) {
  return h(
    "span",
    { class: "fullness", title: `${bytes(size)} of ${bytes(limit)}` },
    bar(size / limit),
    `${percent(size / limit)} full`,
  );
}

/** Links to a resource as JSON and as the bytes that nodes send. */
export function sources(path, file) {
  return h(
    "span",
    { class: "sources" },
    h("a", { href: `api/v1/${path}` }, "JSON"),
    h("a", { href: `api/v1/${path}/raw`, download: file }, "Bytes"),
  );
}

/** A button that copies a text to the clipboard, through `listenForClicks`. */
export function copyButton(text, label = null) {
  return h(
    "button",
    {
      type: "button",
      class: label ? "copy button" : "copy",
      "data-copy": text,
      title: "Copy",
      "aria-label": label ?? "Copy",
    },
    icon("copy"),
    label,
  );
}

export function button(text, act, kind = "") {
  const made = h("button", { type: "button", class: `button ${kind}` }, text);
  made.addEventListener("click", act);
  return made;
}

/** Returns a question with two buttons, and calls `answer` with true or false. The harmless button gets the focus. */
export function question(text, yes, no, answer) {
  const cancel = button(no, () => answer(false));
  requestAnimationFrame(() => cancel.focus());
  return h(
    "div",
    { class: "question" },
    h("p", null, text),
    h(
      "div",
      null,
      button(yes, () => answer(true), "primary"),
      cancel,
    ),
  );
}

/** Handle clicks on all copy buttons and shortened texts of the document. */
export function listenForClicks() {
  document.addEventListener("click", async (event) => {
    const elided = event.target.closest?.("span.long");
    if (elided && getSelection().isCollapsed) elided.toggleAttribute("data-whole");
    const button = event.target.closest?.("[data-copy]");
    if (!button) return;
    await copy(button.dataset.copy);
    button.classList.add("done");
    button.firstChild.replaceWith(icon("done"));
    setTimeout(() => {
      button.classList.remove("done");
      button.firstChild.replaceWith(icon("copy"));
    }, 1_200);
  });
}

/** The clipboard API exists only on loopback and HTTPS, and the browser may refuse it, so there is a fallback. */
async function copy(text) {
  try {
    return await navigator.clipboard.writeText(text);
  } catch {
    copyBySelection(text);
  }
}

function copyBySelection(text) {
  const field = h("textarea", { class: "unseen" });
  field.value = text;
  (document.querySelector("dialog[open]") ?? document.body).append(field);
  field.select();
  document.execCommand("copy");
  field.remove();
}

/** A section with a heading; `aside` is at the heading's other end. */
export function card(title, aside, ...children) {
  return h("section", { class: "card" }, h("header", null, h("h2", null, title), aside), children);
}

/** A closed "Technical details", for what only a programmer needs. */
export const details = (...children) =>
  h("details", { class: "also" }, h("summary", null, "Technical details"), children);

/** Gives a card an identity, so that an update of the page never mistakes it for its neighbour. */
export function keyed(key, element) {
  element.dataset.key = key;
  return element;
}

/** A value with its name, for the row of tiles at the top of a page. */
export function tile(name, value, note = null) {
  return h(
    "div",
    { class: "tile" },
    h("dt", null, name),
    h("dd", null, h("span", { class: "value" }, value), note && h("span", { class: "note" }, note)),
  );
}

/** Coins, with smaller decimals. */
export function sum(units) {
  const [whole, decimals] = coins(units).split(".");
  return h(
    "span",
    { class: "sum" },
    h("span", null, whole),
    decimals && h("wbr"),
    decimals && h("span", { class: "decimals" }, `.${decimals}`),
  );
}

export const tiles = (...children) => h("dl", { class: "tiles" }, children);

/** Names and values, one per line; null entries are skipped. */
export function facts(entries) {
  const rows = entries.filter(Boolean);
  return h(
    "dl",
    { class: "facts" },
    rows.map(([name, value]) => h("div", null, h("dt", null, name), h("dd", null, value))),
  );
}

/**
 * A table that becomes a list of cards on a narrow screen. `columns` are {title, cell, kind}: `cell` makes a
 * row's content, null for none; `kind` is a class (`number`, `wide`, ...). `key` names a row.
 */
export function table(label, columns, rows, key) {
  const cell = (column, row) => {
    const content = column.cell(row);
    return h(
      "td",
      { role: "cell", class: content === null ? `${column.kind} none` : column.kind, "data-label": column.title },
      content ?? "–",
    );
  };
  const element = h(
    "table",
    { role: "table", "aria-label": label },
    h(
      "thead",
      { role: "rowgroup" },
      h(
        "tr",
        { role: "row" },
        columns.map((column) => h("th", { role: "columnheader", scope: "col", class: column.kind }, column.title)),
      ),
    ),
    h(
      "tbody",
      { role: "rowgroup" },
      rows.map((row) =>
        h(
          "tr",
          { role: "row", "data-key": key(row) },
          columns.map((column) => cell(column, row)),
        ),
      ),
    ),
  );
  return h("div", { class: "scrolls" }, element);
}

export const badge = (text, kind) => h("span", { class: `badge ${kind}` }, text);

/** A placeholder: why there is nothing, and what to do about it. */
export function empty(text, ...hints) {
  return h(
    "div",
    { class: "empty" },
    h("p", null, text),
    hints.map((hint) => h("p", { class: "hint" }, hint)),
  );
}

/** Links to the page before and after; either may be null. */
export function pager(newer, older, words = ["Newer", "Older"]) {
  if (!newer && !older) return null;
  const link = (href, text, rel) => (href ? h("a", { class: "button", href, rel }, text) : h("span"));
  return h(
    "nav",
    { class: "pager", "aria-label": "Pages" },
    link(newer, `← ${words[0]}`, "prev"),
    link(older, `${words[1]} →`, "next"),
  );
}

/** A page's heading, with its subject. */
export function heading(title, ...more) {
  return h("div", { class: "heading" }, h("h1", { tabindex: "-1" }, title), more);
}

/**
 * Returns the hints for `empty` that show how to send a transfer. Only `race` and development networks have a devnet's
 * wallet.
 */
export function paymentHints({ network, dev }) {
  const command = "pychain wallet send ADDRESS 1.5";
  const own = ["Pay from your own wallet: ", h("code", null, command)];
  return dev || network === "race"
    ? [["Pay on a devnet: ", h("code", null, `${command} --wallet devnet`)], own]
    : [own];
}

/** Explains why a page cannot be shown. */
export function failure(error) {
  if (error.status === 404)
    return empty(
      `Nothing here: ${error.message}.`,
      "It may be on another network, or this node may not have received it yet.",
    );
  if (error.status) return empty(`The node returned an error: ${error.message}`);
  return empty("The node is not reachable.", "This page loads as soon as the node is back.");
}
