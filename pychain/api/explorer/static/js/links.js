/**
 * Links to one action or view, `#/app/APP/NAME?ARG=VALUE`. A `str` or an `Address` is written as it is, any other value
 * as JSON.
 */

import { hasFloat, parseJson, writeJson } from "./json.js";
import { kindOf, labelOf, toValue } from "./values.js";

const STORAGE_NAME = "pychain.link";
/** How long a link waits for a card. A later card probably belongs to another errand, or to another person. */
const REMEMBER_MS = 10 * 60_000;
const WANTED = {
  str: "text",
  int: "a whole number",
  bool: "true or false",
  Address: "an account",
  rows: "a list of the right kind",
  group: "a group of the right values",
};

/** Returns the link to an action or a view, as a fragment. `schema` is the method's, and `values` are by name. */
export function linkTo(app, name, schema, values = {}) {
  const query = queryOf(schema, values);
  return `#/app/${app}/${name}${query && `?${query}`}`;
}

/** Returns arguments as the query of a link, or of a view's resource. */
export function queryOf(schema, values) {
  const text = (name, value) => (schema.properties[name].type === "string" ? value : writeJson(value));
  return String(new URLSearchParams(Object.entries(values).map(([name, value]) => [name, text(name, value)])));
}

/**
 * Returns a Map from each argument of an action's link to its values. Throws an Error that names the first argument
 * that is unknown or has the wrong type. `findAddress` is as in `readDraft`.
 */
export function readLink(schema, parameters, findAddress) {
  const given = new Map();
  for (const [name, text] of parameters) {
    if (!Object.hasOwn(schema.properties, name))
      throw new Error(`it has a value for "${name}", but this form has no such field`);
    const type = schema.properties[name];
    const value = type.type === "string" ? toValue(type, text, findAddress) : readJson(type, text, findAddress);
    if (value === undefined)
      throw new Error(
        `${labelOf(name)} must be ${WANTED[kindOf(type)]}${type.anyOf ? " or null, written as JSON" : ""}, ` +
          `but the link has ${name}=${text}`,
      );
    given.set(name, [...(given.get(name) ?? []), value]);
  }
  return given;
}

function readJson(type, text, findAddress) {
  let data;
  try {
    data = parseJson(text);
  } catch {
    return undefined;
  }
  return hasFloat(text) ? undefined : toValue(type, data, findAddress);
}

/** Stores a link for the card that is scanned next, also in another tab. */
export function rememberLink(link) {
  try {
    localStorage.setItem(STORAGE_NAME, JSON.stringify({ link, timeMs: Date.now() }));
  } catch {
    // A browser that refuses this refuses the key too, and the wallet's page then says so.
  }
}

/** Returns the remembered link and forgets it. Returns null if there is none, or if it is too old. */
export function takeLink() {
  try {
    const { link, timeMs } = JSON.parse(localStorage.getItem(STORAGE_NAME));
    localStorage.removeItem(STORAGE_NAME);
    const ageMs = Date.now() - timeMs;
    return ageMs >= 0 && ageMs <= REMEMBER_MS && link.startsWith("#/app/") ? link : null;
  } catch {
    return null;
  }
}
