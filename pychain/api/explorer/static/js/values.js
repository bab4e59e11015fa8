/**
 * The values of an application's parameters, given their JSON Schemas.
 *
 * A *draft* is what a form holds: a text for a `str`, an `int`, an `Address` or a `bool` ("true", "false" or empty), a
 * list of drafts for a tuple, and an object of drafts for a record. A `str` that a person has chosen to leave empty
 * has the draft null.
 */

import { isObject, writeJson } from "./json.js";
import { explainUnknownName } from "./names.js";

const MAX_INT = 2n ** 63n - 1n;
const MIN_INT = -(2n ** 63n);
const SCALARS = { string: "str", integer: "int", boolean: "bool" };

/** A draft is not a value of its type. `path` has the names and indexes that lead to the wrong field. */
export class FieldError extends Error {
  constructor(place, problem) {
    super(`${place.labels.join(", ")} ${problem}`);
    this.path = place.path;
  }
}

/** "price_cents" -> "Price cents". */
export function labelOf(name) {
  const words = name.replace(/_+/g, " ").trim() || name;
  return words.replace(/^./u, (first) => first.toUpperCase());
}

export const isOptional = (schema) => "anyOf" in schema;

/** Returns the schema of `T` for `T | None`, and any other schema as it is. */
export const innerOf = (schema) => schema.anyOf?.[0] ?? schema;

/** Returns `str`, `int`, `bool`, `Address`, `group` or `rows`. It ignores `| None`. */
export function kindOf(schema) {
  const { type, format, items } = innerOf(schema);
  if (format === "address") return "Address";
  return SCALARS[type] ?? (items ? "rows" : "group");
}

/** Returns the fields of a record or a fixed tuple, or the parameters of a method, each as {key, label, schema}. */
export function partsOf(schema) {
  const { properties, prefixItems } = innerOf(schema);
  if (properties) return Object.entries(properties).map(([key, each]) => ({ key, label: labelOf(key), schema: each }));
  return prefixItems.map((each, key) => ({ key, label: `Answer ${key + 1} of ${prefixItems.length}`, schema: each }));
}

/** Returns true if a type, or a method, has an `Address` at any depth. */
export function hasAddress(schema) {
  const kind = kindOf(schema);
  if (kind === "group") return partsOf(schema).some((part) => hasAddress(part.schema));
  return kind === "rows" ? hasAddress(innerOf(schema).items) : kind === "Address";
}

/** Returns a record's object or a tuple's list, with the result of `make` for each part. */
export function mapParts(schema, make) {
  const parts = partsOf(schema);
  return innerOf(schema).properties ? Object.fromEntries(parts.map((part) => [part.key, make(part)])) : parts.map(make);
}

/** Returns a type as an application's file writes it, such as `tuple[str, ...]`. */
export function typeName(schema) {
  if (isOptional(schema)) return `${typeName(innerOf(schema))} | None`;
  if (schema.prefixItems) return `tuple[${schema.prefixItems.map(typeName).join(", ")}]`;
  if (schema.items) return `tuple[${typeName(schema.items)}, ...]`;
  return schema.properties ? schema.title : kindOf(schema);
}

/**
 * Returns a table's rows with the addresses in their keys ordered by name, and those without a name last. All other
 * parts of a key keep the node's order. `nameOf` returns an address's name, or null.
 */
export function sortByNames(rows, keySchema, nameOf) {
  const flatten = (schema, value) => {
    if (kindOf(schema) === "group" && value !== null)
      return partsOf(schema).flatMap((part) => flatten(part.schema, value[part.key] ?? null));
    return [
      {
        json: writeJson(value),
        name: kindOf(schema) === "Address" && value !== null ? (nameOf(value) ?? `~${value}`) : null,
      },
    ];
  };
  const compare = (one, other) => {
    const at = one.parts.findIndex((part, index) => part.json !== other.parts[index]?.json);
    const [first, second] = [one.parts[at]?.name, other.parts[at]?.name];
    return first && second ? (first > second) - (first < second) : one.index - other.index;
  };
  return rows
    .map((row, index) => ({ row, index, parts: flatten(keySchema, row.key) }))
    .sort(compare)
    .map(({ row }) => row);
}

// --- drafts

/** Returns the draft of an empty field. A list has one empty row. */
export function emptyDraft(schema) {
  const kind = kindOf(schema);
  if (kind === "group") return mapParts(schema, (part) => emptyDraft(part.schema));
  return kind === "rows" ? [emptyDraft(innerOf(schema).items)] : "";
}

/**
 * Returns the draft of a new field, with its default. `nameOf` returns an address's name, or null. The defaults of a
 * record's fields are left out in a row or an optional group, which must begin empty.
 */
export function firstDraft(schema, nameOf) {
  if ("default" in schema) return draftOf(schema, schema.default, nameOf);
  if (isOptional(schema) || kindOf(schema) !== "group") return emptyDraft(schema);
  return mapParts(schema, (part) => firstDraft(part.schema, nameOf));
}

function draftOf(schema, value, nameOf) {
  const kind = kindOf(schema);
  if (value === null) return emptyDraft(schema);
  if (kind === "group") return mapParts(schema, (part) => draftOf(part.schema, value[part.key], nameOf));
  if (kind === "rows") return value.map((item) => draftOf(innerOf(schema).items, item, nameOf));
  return (kind === "Address" && nameOf(value)) || String(value);
}

/** Returns as much of a draft as fits the type that a new version gives its parameter. */
export function fitDraft(schema, draft) {
  const kind = kindOf(schema);
  if (draft === null) return kind === "str" ? null : emptyDraft(schema);
  if (kind === "rows")
    return (Array.isArray(draft) ? draft : [draft]).map((item) => fitDraft(innerOf(schema).items, item));
  if (kind === "group") {
    const old = typeof draft === "string" ? { [partsOf(schema)[0]?.key]: draft } : draft;
    return mapParts(schema, (part) =>
      Object.hasOwn(old, part.key) ? fitDraft(part.schema, old[part.key]) : emptyDraft(part.schema),
    );
  }
  if (typeof draft !== "string") return fitDraft(schema, Object.values(draft)[0] ?? "");
  return kind === "bool" && draft !== "true" && draft !== "false" ? "" : draft;
}

/** Returns true if nothing is filled in. */
export function isEmpty(schema, draft) {
  const kind = kindOf(schema);
  if (kind === "group") return partsOf(schema).every((part) => isEmpty(part.schema, draft[part.key]));
  if (kind === "rows") return draft.every((row) => isEmpty(innerOf(schema).items, row));
  return draft !== null && (kind === "str" ? draft : draft.trim()) === "";
}

/**
 * Returns the value of a parameter's draft. Throws a FieldError that names the first wrong field by its label.
 *
 * A text or a list without a default is empty only by a person's choice, because a call may replace an earlier answer.
 *
 * `findAddress` gets a schema and a typed name or address. It returns the address, or null if there is none, and it may
 * throw an Error with the reason why a name cannot be used.
 */
export function readDraft(name, schema, draft, findAddress) {
  const read = (type, each, outer) => {
    if (isOptional(type) && isEmpty(type, each)) return null;
    const place = { ...outer, hasDefault: outer.hasDefault || "default" in type };
    const inside = (key, label) => ({ ...place, path: [...place.path, key], labels: [...place.labels, label] });
    const kind = kindOf(type);
    if (kind === "group")
      return mapParts(type, (part) => read(part.schema, each[part.key], inside(part.key, part.label)));
    if (kind !== "rows") return readScalar(innerOf(type), each, place, findAddress);
    if (each.length > 0 && isEmpty(type, each) && !place.hasDefault)
      throw new FieldError(place, "needs an entry. To send none, remove the empty row");
    const { items } = innerOf(type);
    return each.flatMap((row, index) =>
      isEmpty(items, row) ? [] : [read(items, row, inside(index, `row ${index + 1}`))],
    );
  };
  return read(schema, draft, { path: [name], labels: [labelOf(name)] });
}

function readAddress(schema, text, place, findAddress) {
  let address;
  try {
    address = findAddress(schema, text);
  } catch (error) {
    throw new FieldError(place, `needs another name, because ${error.message}`);
  }
  if (address === null) throw new FieldError(place, `needs a name or an address, but ${explainUnknownName(text)}`);
  return address;
}

function readScalar(schema, text, place, findAddress) {
  const kind = kindOf(schema);
  const refuse = (problem) => {
    throw new FieldError(place, problem);
  };
  if (text === null) return "";
  if (kind === "str" && text.trim() === "" && !place.hasDefault) return refuse("needs a text");
  if (kind === "str") return isText(text) ? text : refuse("has a character that cannot be sent. Type it again");
  if (kind === "bool") return text === "" ? refuse("needs Yes or No") : text === "true";
  if (text.trim() === "") return refuse(kind === "int" ? "needs a number" : "needs a name");
  if (kind === "Address") return readAddress(schema, text, place, findAddress);
  const digits = text.trim().replace(/^[\u2212\u2013]/, "-");
  if (!/^[-+]?\d+$/.test(digits))
    return refuse(`must be a whole number, with only digits and no point or comma, not "${text.trim()}"`);
  return fitsInt(BigInt(digits)) ? BigInt(digits) : refuse(`must be between ${MIN_INT} and ${MAX_INT}`);
}

const isText = (text) => !/[\0\p{Surrogate}]/u.test(text);
const fitsInt = (value) => value >= MIN_INT && value <= MAX_INT;

/** Returns decoded JSON as a value of a type, or undefined if it has another type. `findAddress` is as above. */
export function toValue(schema, data, findAddress) {
  if (data === null) return isOptional(schema) ? null : undefined;
  const [kind, inner] = [kindOf(schema), innerOf(schema)];
  const only = (isRight, value = data) => (isRight ? value : undefined);
  if (kind === "str") return only(typeof data === "string" && isText(data));
  if (kind === "bool") return only(typeof data === "boolean");
  if (kind === "int") return only((typeof data === "bigint" || Number.isSafeInteger(data)) && fitsInt(data));
  if (kind === "Address") return typeof data === "string" ? (findAddress(inner, data) ?? undefined) : undefined;
  if (!(inner.properties ? isObject(data) : Array.isArray(data))) return undefined;
  const convert = (part) =>
    Object.hasOwn(data, part.key) ? toValue(part.schema, data[part.key], findAddress) : undefined;
  const value =
    kind === "rows" ? data.map((item) => toValue(inner.items, item, findAddress)) : mapParts(inner, convert);
  return only(
    Object.keys(value).length === Object.keys(data).length && !Object.values(value).includes(undefined),
    value,
  );
}
