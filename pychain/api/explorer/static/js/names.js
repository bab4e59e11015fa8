/**
 * The named accounts of a closed network, including the revoked ones.
 *
 * The list may lack a newer name. So a text stands only for the name that it spells, and never for the most similar
 * one.
 */

import { ApiError, get } from "./api.js";
import { matchName } from "./format.js";

const REVOKED = " (revoked)";
const MAX_SUGGESTIONS = 5;

/** The shown name of each address, and the address of each shown name. */
let names = new Map();
let addresses = new Map();
/** The accounts by their plain names. */
let accounts = new Map();
/** The numbers of the last read that has begun, and of the newest that has succeeded. */
let lastRead = 0,
  shownRead = 0;

/** Dispatches `change` when the names have changed. */
export const nameEvents = new EventTarget();

/** Returns the name of an address, such as `ben` or `anna (revoked)`, or null if it has none. */
export const nameOf = (address) => names.get(address) ?? null;

export const isRevoked = (address) => nameOf(address)?.endsWith(REVOKED) ?? false;

/** Throws if an address belongs to a revoked card. */
export function requireNotRevoked(address) {
  if (isRevoked(address)) throw new Error(`the card of ${nameOf(address).slice(0, -REVOKED.length)} is revoked.`);
}

/**
 * Returns the address of the account with this name, and any other text without its surrounding blanks. Throws if
 * the name is revoked, unless it is typed as shown, as `anna (revoked)`.
 */
export function addressOf(typed) {
  const text = typed.trim();
  const name = accounts.has(text.toLowerCase()) ? text.toLowerCase() : spelledName(text);
  if (accounts.get(name)?.revoked) throw new ApiError(404, `the card of ${name} is revoked`);
  return addresses.get(name ?? text.toLowerCase()) ?? text;
}

/**
 * Returns the name for a text such as "Kim Lee". Returns null if a namesake who has or had a card has all these words
 * too, as `kim-lee2` and `lee-kim` do, but not `kimberly-lee`.
 */
function spelledName(text) {
  // This may be the exact name of an account that the list lacks, such as `kim_lee` next to `kim-lee`.
  if (/^[\w-]*$/.test(text)) return null;
  const wordsOf = (written) => written.split(/[\s,._-]+/).filter(Boolean);
  const typed = wordsOf(text);
  const spells = (written, word) => matchName(written, [word]).match !== null;
  const isSpelled = (name) =>
    wordsOf(name).length === typed.length && wordsOf(name).every((word, index) => spells(typed[index], word));
  const hasAllWords = (name) =>
    typed.every((written) =>
      wordsOf(name).some((word) => spells(written, word) || spells(written, word.replace(/\d+$/, ""))),
    );
  const namesakes = matchName(text, [...accounts.keys()]).similar.filter(hasAllWords);
  const name = namesakes.find(isSpelled) ?? null;
  return namesakes.length === 1 || accounts.get(name)?.revoked ? name : null;
}

/** Returns the names that a person may have meant by this text, without the revoked ones. */
export const similarNames = (text) =>
  matchName(text, [...accounts.keys()]).similar.filter((name) => !accounts.get(name).revoked);

/** Returns why `addressOf` has found no account for a text. */
export function explainUnknownName(text) {
  const similar = similarNames(text);
  const advice =
    similar.length > MAX_SUGGESTIONS
      ? "Type the whole name"
      : similar.length > 0 && `Similar names are: ${similar.join(", ")}`;
  return [`no account is called exactly "${text.trim()}"`, advice].filter(Boolean).join(". ");
}

/** Returns the names of the addresses in a text, by address. Revoked names are left out. */
export function namesIn(text) {
  const named = (text.match(/[a-z0-9]{60,}/g) ?? []).filter((address) => nameOf(address) && !isRevoked(address));
  return Object.fromEntries(named.map((address) => [address, nameOf(address)]));
}

/**
 * Reads the names again, and throws if one in an earlier result of `namesIn` was revoked or given to another account.
 */
export async function requireSameNames(earlier = {}) {
  if (Object.keys(earlier).length > 0) await loadNames();
  for (const [address, name] of Object.entries(earlier)) {
    requireNotRevoked(address);
    if (nameOf(address) !== name) throw new Error(`the name ${name} no longer stands for the same account.`);
  }
}

/** Reads the names, and offers those that are not revoked in fields with `list="names"`. */
export async function loadNames() {
  lastRead += 1;
  const read = lastRead;
  const list = await get("names", { revoked: true });
  // A late answer must not bring back a card that a newer answer has revoked.
  if (read < shownRead) return;
  shownRead = read;
  setNames(list);
}

export function setNames(list) {
  const pairs = list.map((account) => [account.address, account.revoked ? account.name + REVOKED : account.name]);
  const isSame = pairs.length === names.size && pairs.every(([address, name]) => names.get(address) === name);
  if (isSame) return;
  names = new Map(pairs);
  addresses = new Map(pairs.map(([address, name]) => [name, address]));
  accounts = new Map(list.map((account) => [account.name, account]));
  document
    .getElementById("names")
    .replaceChildren(...list.filter((account) => !account.revoked).map(({ name }) => new Option("", name)));
  nameEvents.dispatchEvent(new Event("change"));
}
