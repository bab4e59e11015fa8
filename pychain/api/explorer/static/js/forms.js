/** Forms for the actions and views of an application, built from their JSON Schemas. */

import { h } from "./dom.js";
import { jsonText } from "./format.js";

const DEVELOPMENT_KEYS = 10;

/** Returns a type as an application's file writes it, such as `tuple[str, ...]`. */
export function typeName(schema) {
  if (schema.anyOf) return schema.anyOf.map(typeName).join(" | ");
  if (schema.prefixItems) return `tuple[${schema.prefixItems.map(typeName).join(", ")}]`;
  if (schema.type === "array") return `tuple[${schema.items ? typeName(schema.items) : "?"}, ...]`;
  if (schema.format === "address") return "Address";
  return { string: "str", integer: "int", boolean: "bool", null: "None" }[schema.type] ?? schema.title;
}

/** Returns a sample value, which shows how to write the type in JSON. */
function sampleOf(schema) {
  if (schema.anyOf) return sampleOf(schema.anyOf[0]);
  if (schema.type === "array") return (schema.prefixItems ?? [schema.items, schema.items]).filter(Boolean).map(sampleOf);
  if (schema.type === "object") return Object.fromEntries(Object.entries(schema.properties).map(([name, each]) => [name, sampleOf(each)]));
  return { string: schema.format ?? "text", integer: 0, boolean: true }[schema.type] ?? null;
}

/**
 * Returns a form with a field for each parameter in `schema`.
 *
 * `id` identifies the form. An update of the page keeps a form with the same id, together with what was typed.
 * `withSender` adds a choice of the development key that signs.
 * `submit` gets the texts by parameter name, and the number of that key. An empty field with a default is left out.
 */
export function parameterForm({ id, schema, button, withSender }, submit) {
  const fields = Object.entries(schema.properties).map(([name, type]) => [name, type, field(name, type)]);
  const keys = Array.from({ length: DEVELOPMENT_KEYS }, (_, key) => h("option", { value: key }, `key ${key}`));
  const sender = h("select", { "data-sender": true }, keys);
  const form = h(
    "form",
    { "data-live": id },
    fields.map(([name, type, input]) => h("label", null, h("span", null, name, h("span", { class: "quiet" }, `: ${typeName(type)}`)), input)),
    withSender && h("label", { class: "sender" }, h("span", { class: "quiet" }, "sender"), sender),
    h("button", { class: "button" }, button),
  );
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const given = fields.filter(([, type, input]) => input.value !== "" || !("default" in type));
    submit(Object.fromEntries(given.map(([name, type, input]) => [name, type.format === "address" ? input.value.trim() : input.value])), Number(sender.value));
  });
  return form;
}

/** The fields have no `name`, because a parameter called `dataset` or `remove` would hide that property of the form. */
function field(name, type) {
  if (type.type === "boolean") {
    return h("select", { "data-parameter": name }, [false, true].map((value) => h("option", { selected: value === type.default }, String(value))));
  }
  const isText = type.type === "string";
  const placeholder = "default" in type ? `default: ${jsonText(type.default)}` : isText || type.type === "integer" ? null : `for example ${jsonText(sampleOf(type))}`;
  return h("input", { "data-parameter": name, placeholder, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
}

/** Converts the texts of a form into arguments. Text parameters stay as they are, and all others are parsed as JSON. */
export function parseArguments(schema, texts) {
  const parse = (name, text) => {
    try {
      return JSON.parse(text, keepDigits);
    } catch (error) {
      throw error instanceof SyntaxError ? new Error(`${name} must be JSON, for example ${jsonText(sampleOf(schema.properties[name]))}`) : error;
    }
  };
  return Object.fromEntries(Object.entries(texts).map(([name, text]) => [name, schema.properties[name].type === "string" ? text : parse(name, text)]));
}

/** Keeps a number as it was typed, because JavaScript would round an integer above 2^53. */
function keepDigits(key, value, context) {
  if (typeof value !== "number") return value;
  if (JSON.rawJSON) return JSON.rawJSON(context.source);
  if (!Number.isSafeInteger(value)) throw new Error(`this browser cannot send the number ${value} exactly`);
  return value;
}
