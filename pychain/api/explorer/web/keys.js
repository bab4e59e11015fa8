/**
 * Keys, recovery phrases (BIP 39), and the key that this browser stores. All cryptography is WebCrypto's.
 *
 * A key is an object with `publicKey` (32 bytes) and `sign(bytes)`, which resolves to 64 bytes.
 */

import { request } from "../js/requests.js";
import { concat, fromHex, littleEndian, randomBytes, regroup, sha256, subtle, utf8 } from "./bytes.js";
import { unreachable } from "./errors.js";
import { publicKeyOf } from "./public_key.js";

const PKCS8_PREFIX = fromHex("302e020100300506032b657004220420");
/** The path of a wallet's first account, m/44'/7371107'/0' (SLIP-0010). */
const ACCOUNT_PATH = [44, 7371107, 0];
const HARDENED = 2 ** 31;
const WORD_COUNTS = [12, 15, 18, 21, 24];
const ABBREVIATED_LETTERS = 4;
const LINK_BYTES = 16;
const DEV_KEY_COUNT = 10;
const STORAGE_NAME = "pychain.key";
const STORAGE_VERSION = 1;
const COOKIE_PREFIX = "pychain-";

/** Returns the key of the first account of a recovery phrase. Rejects with a TypeError if the phrase is invalid. */
export async function keyFromPhrase(text) {
  const phrase = await subtle().importKey("raw", utf8(await parsePhrase(text)), "PBKDF2", false, ["deriveBits"]);
  const stretching = { name: "PBKDF2", hash: "SHA-512", salt: utf8("mnemonic"), iterations: 2048 };
  // Each step gives 32 bytes of private key, followed by the chain code.
  let extended = await hmacSha512(utf8("ed25519 seed"), await subtle().deriveBits(stretching, phrase, 512));
  for (const index of ACCOUNT_PATH) {
    extended = await hmacSha512(
      extended.slice(32),
      concat([0], extended.slice(0, 32), littleEndian(HARDENED + index, 4).reverse()),
    );
  }
  return keyFromSeed(extended.slice(0, 32));
}

/** Returns one of the ten keys that the network `dev` funds. Everybody knows them. */
export async function devKey(index) {
  if (!Number.isInteger(index) || index < 0 || index >= DEV_KEY_COUNT) {
    throw new TypeError(`there are dev keys 0 to ${DEV_KEY_COUNT - 1}, not ${index}`);
  }
  return keyFromSeed(await sha256(utf8(`pychain/dev/${index}`)));
}

async function keyFromSeed(seed) {
  const key = await subtle().importKey("pkcs8", concat(PKCS8_PREFIX, seed), "Ed25519", true, ["sign"]);
  const sign = async (bytes) => new Uint8Array(await subtle().sign("Ed25519", key, bytes));
  return { publicKey: await publicKeyOf(key, seed), sign };
}

async function hmacSha512(secret, data) {
  const key = await subtle().importKey("raw", secret, { name: "HMAC", hash: "SHA-512" }, false, ["sign"]);
  return new Uint8Array(await subtle().sign("HMAC", key, data));
}

// --- recovery phrases

/** Returns a new random phrase of 12 words. */
export const newPhrase = () => phraseOf(randomBytes(LINK_BYTES));

/**
 * Returns the phrase in a text that a person has pasted: a link with any host, its 32 hex digits, or the words.
 * Rejects with a TypeError if the text is none of these.
 */
export async function phraseFromText(text) {
  const [, hex] = /(?:^\s*|#\/key\/)([0-9a-f]{32})(?![0-9a-z])/i.exec(text) ?? [];
  if (hex) return phraseOf(fromHex(hex));
  if (text.includes("#/key/"))
    throw new TypeError("the link is incomplete: it must end with 32 digits and letters from a to f");
  return parsePhrase(text);
}

async function phraseOf(entropy) {
  const list = await wordList();
  const count = (entropy.length * 3) / 4;
  return regroup(concat(entropy, await sha256(entropy)), 8, 11)
    .slice(0, count)
    .map((index) => list[index])
    .join(" ");
}

/** Returns a phrase in its normal form. No error quotes a word, because the words are the secret. */
async function parsePhrase(text) {
  if (typeof text !== "string") throw new TypeError("a recovery phrase must be a string");
  // One in 16 wrong orders has a valid checksum, so numbered columns must not be read by rows.
  const numbers = (text.match(/\d+/g) ?? []).map(Number);
  if (numbers.some((number, index) => number <= numbers[index - 1])) {
    throw new TypeError("the numbers of the words are out of order: write all words in their order, without numbers");
  }
  const list = await wordList();
  const words =
    text
      .replace(/\p{Cf}/gu, "")
      .toLowerCase()
      .match(/\p{L}+/gu) ?? [];
  if (!WORD_COUNTS.includes(words.length))
    throw new TypeError(`a recovery phrase has ${WORD_COUNTS.join(", ")} words, not ${words.length}`);
  const indices = words.map((word) =>
    list.findIndex((each) => each === word || each.slice(0, ABBREVIATED_LETTERS) === word),
  );
  if (indices.includes(-1)) throw new TypeError(`word ${indices.indexOf(-1) + 1} of the recovery phrase is mistyped`);
  const phrase = indices.map((index) => list[index]).join(" ");
  const entropy = Uint8Array.from(regroup(indices, 11, 8).slice(0, (words.length * 4) / 3));
  if ((await phraseOf(entropy)) !== phrase)
    throw new TypeError("the recovery phrase has a wrong word, or its words are in the wrong order");
  return phrase;
}

let loadedWords = null;

async function wordList() {
  if (loadedWords === null) {
    const text = await request(new URL("words.txt", import.meta.url)).then(
      (answer) => (answer.ok ? answer.text : null),
      () => null,
    );
    if (text === null) throw unreachable();
    loadedWords = text.trim().split(/\s+/);
  }
  return loadedWords;
}

// --- the stored key

/** Returns the stored phrase, or null if there is none. Throws an Error if the storage has something unknown. */
export function storedPhrase() {
  let text, stored;
  try {
    text = localStorage.getItem(STORAGE_NAME);
    stored = JSON.parse(text);
  } catch {
    // Either the browser denies access to its storage, or the text is damaged.
  }
  if (text === null || text === undefined) return null;
  if (stored?.version === STORAGE_VERSION && typeof stored.phrase === "string") return stored.phrase;
  const isOther = Number.isInteger(stored?.version) && stored.version !== STORAGE_VERSION;
  throw new Error(
    isOther
      ? `the stored key has version ${stored.version}, which needs another version of pychain`
      : "the stored key is damaged",
  );
}

/** Stores a phrase in place of any other. Throws if the browser refuses the write. */
export function storePhrase(phrase) {
  localStorage.setItem(STORAGE_NAME, JSON.stringify({ version: STORAGE_VERSION, phrase }));
}

/** Deletes the login cookies and the stored key. */
export function forgetKey() {
  forgetLogin();
  localStorage.removeItem(STORAGE_NAME);
}

/** Deletes the login cookies. Those of other nodes on this host go too, and their pages log in again. */
export function forgetLogin() {
  for (const cookie of document.cookie.split("; ")) {
    // biome-ignore lint/suspicious/noDocumentCookie: older phones have no Cookie Store API
    if (cookie.startsWith(COOKIE_PREFIX)) document.cookie = `${cookie.split("=")[0]}=; Path=/; Max-Age=0`;
  }
}
