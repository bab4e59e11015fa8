/** Numbers, times and bytes as text. Pure functions. */

const COIN = 100_000_000n;
const MAX_UNITS = 2n ** 64n - 1n;
const grouped = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const moment = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
const SUPERSCRIPTS = "⁰¹²³⁴⁵⁶⁷⁸⁹";

/** 12345 -> "12,345". */
export function number(value) {
  return grouped.format(value);
}

/** Base units as coins, exact: 150000000 -> "1.5". */
export function coins(units) {
  const whole = BigInt(units) / COIN;
  const rest = BigInt(units) % COIN;
  const decimals = rest ? `.${String(rest).padStart(8, "0").replace(/0+$/, "")}` : "";
  return grouped.format(whole) + decimals;
}

/** Returns the word that follows an amount of base units. */
export const coinWord = (units) => (BigInt(units) === COIN ? "coin" : "coins");

/** Returns base units as "1 coin" or "2.5 coins". */
export const coinsText = (units) => `${coins(units)} ${coinWord(units)}`;

/**
 * Typed coins as base units: "1.5" or "1,5" -> 150000000n. Many phones offer only a comma. Throws an Error if the text
 * is not an amount, or if its separator may also group thousands.
 *
 * locale: the person's, which may group thousands with a point.
 */
export function units(typed, locale = undefined) {
  const text = typed.trim();
  const [, whole, separator, decimals = ""] = /^(?=[.,]?\d)(\d*)(?:([.,])(\d{0,8}))?$/.exec(text) ?? [];
  if (whole === undefined)
    throw new Error(`"${text}" is not an amount of coins. Type only digits, with at most 8 decimals, as in 1234.5`);
  const mayGroup = separator === "," || decimals === "000" || (10_000).toLocaleString(locale).includes(".");
  if (mayGroup && /^[1-9]\d{0,2}$/.test(whole) && decimals.length === 3) {
    const small = decimals === "000" ? whole : `${whole}${separator}${decimals}0`;
    throw new Error(`"${text}" is ambiguous. Type ${whole}${decimals} if you mean thousands, or else ${small}`);
  }
  const amount = BigInt(whole) * COIN + BigInt(decimals.padEnd(8, "0"));
  if (amount > MAX_UNITS) throw new Error(`"${text}" is more coins than can exist. Type a smaller amount`);
  return amount;
}

/** Three digits and a power: 83123456 -> "83.1 M", 4.66e-10 -> "4.66 × 10⁻¹⁰". */
export function quantity(value) {
  if (value === 0) return "0";
  const exponent = Math.floor(Math.log10(Math.abs(value)));
  if (exponent < -3 || exponent >= 21) {
    const power = String(Math.abs(exponent)).replace(/\d/g, (digit) => SUPERSCRIPTS[digit]);
    return `${short.format(value / 10 ** exponent)} × 10${exponent < 0 ? "⁻" : ""}${power}`;
  }
  const step = Math.max(0, Math.floor(exponent / 3));
  return step ? `${short.format(value / 1000 ** step)} ${" kMGTPE"[step]}` : short.format(value);
}

/** 83123456 -> "83.1 MH/s". */
export function hashRate(value) {
  const text = quantity(value);
  return /[kMGTPE]$/.test(text) ? `${text}H/s` : `${text} H/s`;
}

/** 1536000 -> "1.54 MB". */
export function bytes(value) {
  return value < 1000 ? `${value} B` : `${quantity(value)}B`;
}

/** 0.0234 -> "23.4 ms". */
export function seconds(value) {
  if (value === 0) return "0 s";
  if (value < 0.001) return `${short.format(value * 1e6)} µs`;
  return value < 1 ? `${short.format(value * 1000)} ms` : duration(value);
}

const SPANS = [
  [86_400, "d"],
  [3_600, "h"],
  [60, "min"],
];

/** A span in its largest unit, or two units: 75 -> "1 min 15 s". */
export function duration(value) {
  const total = Math.round(value);
  for (const [index, [size, name]] of SPANS.entries()) {
    if (total < size) continue;
    const [smaller, smallerName] = SPANS[index + 1] ?? [1, "s"];
    const rest = Math.floor((total % size) / smaller);
    return `${Math.floor(total / size)} ${name}${rest ? ` ${rest} ${smallerName}` : ""}`;
  }
  return value > 0 && value < 10 && total !== value ? `${short.format(value)} s` : `${total} s`;
}

/** A time that is less than this far in the future counts as now, because clocks differ. */
const AHEAD_S = 120;

/** How long ago a Unix time was: "12 s ago". */
export function ago(time, now = Date.now() / 1000) {
  const elapsed = Math.floor(now - time);
  if (elapsed < 1 && elapsed > -AHEAD_S) return "just now";
  const [size, name] = SPANS.find(([each]) => Math.abs(elapsed) >= each) ?? [1, "s"];
  const count = `${Math.floor(Math.abs(elapsed) / size)} ${name}`;
  return elapsed > 0 ? `${count} ago` : `${count} ahead of your clock`;
}

/** A Unix time in the reader's own zone. */
export function date(time) {
  return moment.format(new Date(time * 1000));
}

/** 0.4567 -> "45.7%"; anything unfinished is below 100%, and anything begun above 0%. */
export function percent(share) {
  if (share > 0 && share < 0.001) return "<0.1%";
  return `${(Math.floor(share * 1000) / 10).toFixed(share === 1 ? 0 : 1)}%`;
}

/** "1 block", "2 blocks". */
export function count(value, noun) {
  return `${number(value)} ${noun}${Number(value) === 1 ? "" : "s"}`;
}

/** The parts of ordinary writing that Unicode counts as control, format or unassigned characters. */
const WRITING = [
  /[\t\r\n]/u,
  // The soft hyphen, the word breaks of Thai and Mongolian, and the joiners of Persian, Hindi and emoji.
  /[\u00ad\u180e\u200b-\u200d\u2060]/u,
  // A direction mark acts like one letter. Unlike an override, it cannot reverse a word or a number.
  /[\u061c\u200e\u200f]/u,
  // Arabic and Syriac signs that span the following digits or letters.
  /[\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2]/u,
  // The flag of a region, such as Scotland. Elsewhere its tag characters would be hidden text.
  /\u{1f3f4}[\u{e0030}-\u{e0039}\u{e0061}-\u{e007a}]{3,7}\u{e007f}/u,
  // This includes emoji that are newer than the browser.
  /\p{Extended_Pictographic}/u,
];
/** Matches a part of `WRITING`, or else captures a character that is not printable, such as a direction override. */
const UNPRINTABLE = new RegExp([...WRITING, /([\p{C}\p{Zl}\p{Zp}])/u].map((each) => each.source).join("|"), "gu");

/** Decodes UTF-8 from hex. Throws on invalid bytes if `fatal` is set, and replaces them otherwise. */
export function utf8Text(hex, { fatal }) {
  const raw = Uint8Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
  return new TextDecoder("utf-8", { fatal, ignoreBOM: true }).decode(raw);
}

/** Returns a memo's text if it is UTF-8, printable and not blank. Returns null otherwise. */
export function memoText(hex) {
  try {
    const text = utf8Text(hex, { fatal: true });
    return visible(text) === text && /[^\s\p{Cf}]/u.test(text) ? text : null;
  } catch {
    return null;
  }
}

const escapeOf = (character) => `\\u{${character.codePointAt(0).toString(16)}}`;

/** Returns a text with its unprintable characters written as escapes, such as \u{202e}. */
export function visible(text) {
  return text.replace(UNPRINTABLE, (found, character) => (character ? escapeOf(character) : found));
}

/** Matches every character that leaves no mark, except a single space between words. */
const INVISIBLE = /([\p{C}\p{Default_Ignorable_Code_Point}\u2800]|[^\P{Z} ]|(?<!\S) | (?!\S))/u;

/** Splits a text at its invisible characters. The pieces at odd indexes are those characters, written as escapes. */
export function splitInvisible(text) {
  return text.split(INVISIBLE).map((piece, index) => (index % 2 ? escapeOf(piece) : piece));
}

const LATIN = {
  ß: "ss",
  ø: "o",
  æ: "ae",
  œ: "oe",
  ł: "l",
  đ: "d",
  ð: "d",
  þ: "th",
  ħ: "h",
  ŧ: "t",
  ŋ: "n",
  ə: "e",
  ı: "i",
};

/** Returns the sorted words of a person's name, spelled as `to_latin` in cli/network/class_list.py spells them. */
function wordsOfName(text) {
  const plain = text
    .normalize("NFKD")
    .toLowerCase()
    .replace(/[\p{M}'\u2019\u02bb\u02bc]/gu, "");
  return [...plain]
    .map((letter) => LATIN[letter] ?? letter)
    .join("")
    .split(/[\s,._-]+/)
    .filter(Boolean)
    .sort();
}

/**
 * Compares a name as people write it, such as "Ben Okafor", with the names of accounts.
 *
 * Returns `similar`, the names in which each typed word begins a word, and `match`. That is the only similar name if it
 * was typed in full, and null otherwise. So `ben-okafor` is no match if there is also a `ben-okafor2`.
 */
export function matchName(text, names) {
  const typed = wordsOfName(text);
  // The length rules out an address cheaply, because an account's page looks one up for every transaction.
  const isSimilar = (name) =>
    typed.every((start) => start.length <= name.length && wordsOfName(name).some((word) => word.startsWith(start)));
  const similar = typed.length ? names.filter(isSimilar) : [];
  const isCertain = similar.length === 1 && wordsOfName(similar[0]).join() === typed.join();
  return { similar, match: isCertain ? similar[0] : null };
}
