/** Forms for the actions and views of an application, built from their JSON Schemas. */

import { parseJson } from "./api.js";
import { h } from "./dom.js";
import { jsonText } from "./format.js";
import { addressOf } from "./names.js";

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
 * `senders` are the keys that can sign, each as [value, label]. With more than one, the form has a choice.
 * `submit` gets the texts by parameter name, and the sender's value. An empty field with a default is left out. The
 * button is disabled until `submit` has finished.
 */
export function parameterForm({ id, schema, button, senders = [] }, submit) {
  const fields = Object.entries(schema.properties).map(([name, type]) => [name, type, field(name, type)]);
  const sender = h("select", { "data-sender": true }, senders.map(([value, label]) => h("option", { value }, label)));
  const send = h("button", { class: "button" }, button);
  const form = h(
    "form",
    { "data-live": id },
    fields.map(([name, type, input]) => h("label", null, h("span", null, name, h("span", { class: "quiet" }, `: ${typeName(type)}`)), input)),
    senders.length > 1 && h("label", { class: "sender" }, h("span", { class: "quiet" }, "sender"), sender),
    send,
  );
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const given = fields.filter(([, type, input]) => input.value !== "" || !("default" in type));
    whileBusy(send, () => submit(Object.fromEntries(given.map(([name, , input]) => [name, input.value])), sender.value));
  });
  return form;
}

/** Disables a button while `work` runs. A disabled button loses the focus, so it gets the focus back. */
export async function whileBusy(button, work) {
  button.disabled = true;
  try {
    await work();
  } finally {
    button.disabled = false;
    if (document.activeElement === document.body) button.focus({ preventScroll: true });
  }
}

/** Returns a field whose text the browser neither corrects, remembers nor sends to a spell checker. */
export const textField = (attributes) => h("input", { autocomplete: "off", autocapitalize: "off", autocorrect: "off", spellcheck: "false", ...attributes });

const isAddress = (schema) => (schema.anyOf?.[0] ?? schema).format === "address";

/** The fields have no `name`, because a parameter called `dataset` or `remove` would hide that property of the form. */
function field(name, type) {
  if (type.type === "boolean") {
    return h("select", { "data-parameter": name }, [false, true].map((value) => h("option", { selected: value === type.default }, String(value))));
  }
  const isText = type.type === "string";
  const placeholder = "default" in type ? `default: ${jsonText(type.default)}` : isText || type.type === "integer" ? null : `for example ${jsonText(sampleOf(type))}`;
  return textField({ "data-parameter": name, placeholder, list: isAddress(type) && "names" });
}

/** Converts the texts of a form into arguments. Text parameters stay as they are, and all others are parsed as JSON. */
export function parseArguments(schema, texts) {
  const parse = (name, type, text) => {
    // An address that may be None needs no quotes either.
    if (type.type === "string" || (isAddress(type) && !/^\s*("|null\s*$)/.test(text))) return text;
    try {
      return parseJson(text);
    } catch {
      throw new Error(`${name} must be JSON, for example ${jsonText(sampleOf(type))}`);
    }
  };
  const types = schema.properties;
  return Object.fromEntries(Object.entries(texts).map(([name, text]) => [name, withAddresses(types[name], parse(name, types[name], text))]));
}

/** Returns a value with the address in place of each name that stands where its type has an `Address`. */
function withAddresses(schema, value) {
  const type = schema?.anyOf?.[0] ?? schema;
  if (!type || value === null) return value;
  if (typeof value === "string") return isAddress(type) ? addressOf(value) : value;
  if (Array.isArray(value)) return value.map((item, index) => withAddresses(type.prefixItems?.[index] ?? type.items, item));
  if (typeof value !== "object") return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, withAddresses(type.properties?.[name], item)]));
}

/** Returns arguments as the fields of a view's query, in which only a text parameter is not JSON. */
export function toQuery(schema, values) {
  const text = (name, value) => (schema.properties[name].type === "string" ? value : JSON.stringify(value, (_, each) => (typeof each === "bigint" ? JSON.rawJSON(String(each)) : each)));
  return new URLSearchParams(Object.entries(values).map(([name, value]) => [name, text(name, value)]));
}
