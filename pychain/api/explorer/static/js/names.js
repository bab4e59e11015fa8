/** The named accounts of a closed network. */

import { get } from "./api.js";
import { h } from "./dom.js";

let names = new Map();
let addresses = new Map();

/** Dispatches `change` when the names have changed. */
export const nameEvents = new EventTarget();

export const nameOf = (address) => names.get(address) ?? null;

/** Returns the address of the account with this name, and any other text without its surrounding blanks. */
export const addressOf = (text) => addresses.get(text.trim().toLowerCase()) ?? text.trim();

/** Reads the names, and offers them in fields with `list="names"`. */
export async function loadNames() {
  setNames(await get("names"));
}

export function setNames(list) {
  if (list.length === names.size && list.every(({ name, address }) => names.get(address) === name)) return;
  names = new Map(list.map(({ name, address }) => [address, name]));
  addresses = new Map(list.map(({ name, address }) => [name, address]));
  document.getElementById("names").replaceChildren(...list.map(({ name }) => h("option", { value: name })));
  nameEvents.dispatchEvent(new Event("change"));
}
