/** Reading and writing JSON without losing a digit or the order of keys, in browsers without `JSON.rawJSON` too. */

/** Matches a string, with its colon if it is a key, or a number. The text must be valid JSON. */
const TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|-?\d[\d.eE+-]*/g;
const FIRST_UNSAFE = 2 ** 53;
/** The keys of parsed objects in their written order. JavaScript itself sorts keys that are integers. */
const keyOrders = new WeakMap();

/** Parses JSON. Integers beyond 2^53 become BigInt. */
export function parseJson(text) {
  const plain = JSON.parse(text);
  if (!/(?:^|[\s:,[-])\d{16}|"\d+"\s*:/.test(text)) return plain;
  // Each number from 2^53 on is replaced by one that encodes its index in `large`, and each key gets a prefix.
  const large = [];
  const marked = text.replace(TOKEN, (token, string, colon) => {
    if (string) return colon ? `"_${token.slice(1)}` : token;
    if (Math.abs(Number(token)) < FIRST_UNSAFE) return token;
    return FIRST_UNSAFE + 2 * (large.push(isInteger(token) ? BigInt(token) : Number(token)) - 1);
  });
  return JSON.parse(marked, (_key, value) => {
    if (typeof value === "number" && value >= FIRST_UNSAFE) return large[(value - FIRST_UNSAFE) / 2];
    return isObject(value) ? objectOf(Object.entries(value).map(([name, each]) => [name.slice(1), each])) : value;
  });
}

function objectOf(entries) {
  const object = Object.fromEntries(entries);
  keyOrders.set(
    object,
    entries.map(([name]) => name),
  );
  return object;
}

const isInteger = (token) => /^-?\d+$/.test(token);

export const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/** Returns the keys and values of an object, in the order of its JSON. */
export const entriesOf = (object) => (keyOrders.get(object) ?? Object.keys(object)).map((name) => [name, object[name]]);

/** Returns true if valid JSON has a number with a point or an exponent. Parsing turns `12.000` into the integer 12. */
export const hasFloat = (text) => [...text.matchAll(TOKEN)].some(([token, string]) => !string && !isInteger(token));

/** Returns a value as compact JSON. It accepts BigInt. */
export function writeJson(value) {
  if (Array.isArray(value)) return `[${value.map(writeJson).join(",")}]`;
  if (isObject(value))
    return `{${entriesOf(value)
      .map(([name, each]) => `${JSON.stringify(name)}:${writeJson(each)}`)
      .join(",")}}`;
  return typeof value === "bigint" ? String(value) : JSON.stringify(value);
}
