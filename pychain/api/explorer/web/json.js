/** Canonical JSON, which gives each call exactly one encoding, the same as in Python. */

import { toHex, utf8 } from "./bytes.js";

/** Returns a value as canonical JSON. Throws a TypeError for a value that JSON would change or lose. */
export function canonicalJson(value) {
  if (value === null || typeof value === "boolean") return String(value);
  if (typeof value === "string") return JSON.stringify(wellFormed(value));
  if (typeof value === "number" || typeof value === "bigint") return String(toInteger(value, "a number"));
  if (Array.isArray(value)) return `[${Array.from(value, canonicalJson).join(",")}]`;
  if (!isPlainObject(value)) {
    throw new TypeError(
      `JSON cannot hold ${value?.constructor?.name ?? value}; ` +
        "use null, a string, an integer, an array or a plain object",
    );
  }
  // UTF-8 sorts by code point. JavaScript's own order is that of UTF-16, which differs for emoji.
  const names = Object.keys(value).sort((left, right) => (toHex(utf8(left)) < toHex(utf8(right)) ? -1 : 1));
  return `{${names.map((name) => `${canonicalJson(name)}:${canonicalJson(value[name])}`).join(",")}}`;
}

export function isPlainObject(value) {
  return typeof value === "object" && value !== null && [Object.prototype, null].includes(Object.getPrototypeOf(value));
}

/** Returns a safe integer or a BigInt as a BigInt. Throws a TypeError, which begins with `what`, for anything else. */
export function toInteger(value, what) {
  if (typeof value === "bigint" || Number.isSafeInteger(value)) return BigInt(value);
  throw new TypeError(
    `${what} must be a safe integer or a BigInt, not ${typeof value === "string" ? `"${value}"` : String(value)}`,
  );
}

/** Returns a text unchanged. Throws a TypeError if it has half of a surrogate pair, which UTF-8 cannot hold. */
export function wellFormed(text) {
  if (/\p{Surrogate}/u.test(text)) throw new TypeError("a text has half of a character (a lone surrogate)");
  return text;
}
