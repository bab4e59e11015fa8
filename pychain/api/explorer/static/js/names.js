/** The named accounts of a closed network, including the revoked ones. */

import { get } from "./api.js";
import { h } from "./dom.js";
import { matchName } from "./format.js";

let names = new Map();
let addresses = new Map();
let revoked = new Set();
let currentNames = [];

/** Dispatches `change` when the names have changed. */
export const nameEvents = new EventTarget();

/** Returns the name of an address, such as `ben` or `anna (revoked)`, or null if it has none. */
export const nameOf = (address) => names.get(address) ?? null;

export const isRevoked = (address) => revoked.has(address);

/** Returns the address of the account with this name, and any other text without its surrounding blanks. */
export const addressOf = (text) => addresses.get(text.trim().toLowerCase()) ?? addresses.get(matchName(text, currentNames).match) ?? text.trim();

/** Returns the names that a person may have meant by this text. */
export const similarNames = (text) => matchName(text, currentNames).similar;

/** Reads the names, and offers those that are not revoked in fields with `list="names"`. */
export async function loadNames() {
  setNames(await get("names", { revoked: true }));
}

export function setNames(list) {
  const pairs = list.map((account) => [account.address, account.revoked ? `${account.name} (revoked)` : account.name]);
  if (pairs.length === names.size && pairs.every(([address, name]) => names.get(address) === name)) return;
  names = new Map(pairs);
  addresses = new Map(pairs.map(([address, name]) => [name, address]));
  revoked = new Set(list.filter((account) => account.revoked).map((account) => account.address));
  currentNames = list.filter((account) => !account.revoked).map(({ name }) => name);
  document.getElementById("names").replaceChildren(...currentNames.map((name) => h("option", { value: name })));
  nameEvents.dispatchEvent(new Event("change"));
}
