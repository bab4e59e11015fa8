/** The page about the API, from openapi.json and openrpc.json. All text is set as text, never as markup. */

import { request } from "../js/requests.js";
import { theme } from "../js/theming.js";

const MAX_DEPTH = 8; // of nested schemas; none of ours is deeper
const RETRY_MS = 3_000;

/** Returns the URL of one of the node's paths. A proxy may serve the node below a prefix. */
const urlOf = (path) => new URL(`..${path}`, import.meta.url);

function element(tag, className, ...children) {
  const made = document.createElement(tag);
  if (className) made.className = className;
  made.append(...children);
  return made;
}

// Text with `names` as code.
function prose(text) {
  return text.split("`").map((part, index) => (index % 2 ? element("code", "", part) : part));
}

class Schemas {
  constructor(components) {
    this.components = components;
  }

  resolve(schema) {
    const name = schema.$ref?.split("/").pop();
    return name ? { title: name, ...this.components[name] } : schema;
  }

  // A type in a few words.
  words(given) {
    const schema = this.resolve(given);
    const options = schema.anyOf || schema.oneOf;
    if (options) return [...new Set(options.map((option) => this.words(option)))].join(" or ");
    if (schema.enum) return schema.enum.map((value) => JSON.stringify(value)).join(" or ");
    if ("const" in schema) return JSON.stringify(schema.const);
    if (schema.type === "array") return `list of ${this.words(schema.items || {})}`;
    return schema.type || "anything";
  }

  bounds(schema) {
    const told = [];
    if (schema.minimum !== undefined && schema.minimum !== 0) told.push(`at least ${schema.minimum}`);
    if (schema.maximum !== undefined && schema.maximum < Number.MAX_SAFE_INTEGER)
      told.push(`at most ${schema.maximum}`);
    if (schema.default !== undefined) told.push(`default ${JSON.stringify(schema.default)}`);
    return told;
  }

  // The schemas directly inside a schema: its alternatives, its items, its keys and values, or the JSON in its text.
  parts(schema) {
    const options = schema.anyOf || schema.oneOf || [];
    const inner = [schema.items, schema.propertyNames, schema.additionalProperties, schema.contentSchema];
    return [...options, ...inner.filter((each) => typeof each === "object")];
  }

  // A named object's own description is not among the notes, because it stands above the object's fields.
  notes(schema) {
    const inner = this.parts(schema).map((part) => this.notes(part));
    return [...new Set([schema.description, ...inner, ...this.bounds(schema)])].filter(Boolean).join("; ");
  }

  // The objects inside a schema, also within lists and alternatives.
  objects(given) {
    const schema = this.resolve(given);
    return schema.properties ? [schema] : this.parts(schema).flatMap((part) => this.objects(part));
  }

  fields(given, depth = 0) {
    const shown = this.objects(given).map((schema) => {
      const required = new Set(schema.required || []);
      const list = element("ul", "fields");
      for (const [name, field] of Object.entries(schema.properties)) {
        list.append(this.field(name, field, required.has(name), depth));
      }
      const about = schema.description ? [element("p", "note", ...prose(schema.description))] : [];
      return element("div", "", ...about, list);
    });
    return shown.length ? element("div", "", ...shown) : null;
  }

  field(name, schema, required, depth) {
    const line = [element("span", "name", name), " ", element("span", "type", this.words(schema))];
    if (!required) line.push(element("span", "note", ", may be missing"));
    const notes = this.notes(schema);
    if (notes) line.push(element("span", "note", ": ", ...prose(notes)));
    const inner = depth < MAX_DEPTH ? this.fields(schema, depth + 1) : null;
    if (!inner) return element("li", "", ...line);
    return element("li", "", element("details", "", element("summary", "", ...line), inner));
  }
}

function item(name, summary, ...parts) {
  const head = element("summary", "", element("span", "name", name), element("span", "note", ...prose(summary)));
  const made = element("details", "item", head, element("div", "", ...parts.filter(Boolean)));
  made.dataset.words = `${name} ${summary}`.toLowerCase();
  return made;
}

function parameters(schemas, listed) {
  if (!listed.length) return null;
  const list = element("ul", "fields");
  for (const each of listed) {
    const line = schemas.field(each.name, each.schema, each.required, 0);
    if (each.description) line.append(element("span", "note", ": ", ...prose(each.description)));
    list.append(line);
  }
  return element("div", "", element("h4", "", "Parameters"), list);
}

function result(schemas, schema) {
  const line = element("p", "", element("span", "type", schemas.words(schema)));
  const notes = schemas.notes(schema);
  if (notes) line.append(element("span", "note", ": ", ...prose(notes)));
  return element("div", "", element("h4", "", "Result"), line, schemas.fields(schema) || "");
}

function showRest(api) {
  const schemas = new Schemas(api.components.schemas);
  const groups = new Map(api.tags.map((tag) => [tag.name, element("div", "group", element("h3", "", tag.name))]));
  for (const [path, { get }] of Object.entries(api.paths)) {
    const [content] = Object.values(get.responses["200"].content);
    const needed = get.parameters.some((parameter) => parameter.required);
    const link = element("a", "", needed ? "" : `Open ${path}`);
    link.href = urlOf(path);
    const made = item(
      `GET ${path}`,
      get.summary,
      get.description && element("p", "", ...prose(get.description)),
      parameters(schemas, get.parameters),
      result(schemas, content.schema),
      needed ? null : element("p", "", link),
    );
    if (get.operationId === "events") made.id = "events";
    groups.get(get.tags[0]).append(made);
  }
  document.getElementById("rest-list").append(...groups.values());
  document.getElementById("about").textContent = api.info.description;
  document.getElementById("version").textContent = `pychain ${api.info.version}`;
}

function showRpc(api) {
  const schemas = new Schemas(api.components.schemas);
  const groups = new Map();
  for (const method of api.methods) {
    const title = method.tags[0].name;
    if (!groups.has(title)) groups.set(title, element("div", "group", element("h3", "", title)));
    const errors = method.errors.map((error) => element("li", "", `${error.code}: ${error.message}`));
    const given = method.params.map((each) => (each.required ? each.name : `[${each.name}]`));
    groups
      .get(title)
      .append(
        item(
          [method.name, ...given].join(" "),
          method.summary,
          method.description && element("p", "", ...prose(method.description)),
          parameters(schemas, method.params),
          result(schemas, method.result.schema),
          errors.length ? element("div", "", element("h4", "", "Errors"), element("ul", "fields", ...errors)) : null,
        ),
      );
  }
  document.getElementById("rpc-list").append(...groups.values());
}

function filter(text) {
  const words = text.toLowerCase().split(/\s+/).filter(Boolean);
  for (const made of document.querySelectorAll(".item")) {
    made.hidden = !words.every((word) => made.dataset.words.includes(word));
  }
  for (const group of document.querySelectorAll(".group")) group.hidden = !group.querySelector(".item:not([hidden])");
}

async function load(path) {
  const response = await request(urlOf(path));
  if (!response.ok) throw Object.assign(new Error(`${path}: status ${response.status}`), { status: response.status });
  return JSON.parse(response.text);
}

/** Returns both descriptions. It shows a failure, and tries again unless the node has refused. */
async function loadDescriptions() {
  const fault = document.getElementById("fault");
  for (;;) {
    try {
      const descriptions = await Promise.all([load("/openapi.json"), load("/openrpc.json")]);
      fault.hidden = true;
      return descriptions;
    } catch (error) {
      fault.textContent = `The description could not be loaded: ${error.message}`;
      fault.hidden = false;
      if (error.status < 500) return null;
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

async function main() {
  theme(document.getElementById("theme"), document.getElementById("theme-icon"));
  const field = document.getElementById("filter");
  field.addEventListener("input", () => filter(field.value));
  const descriptions = await loadDescriptions();
  if (descriptions === null) return;
  const [rest, rpc] = descriptions;
  showRest(rest);
  showRpc(rpc);
  filter(field.value);
  document.getElementById(location.hash.slice(1))?.scrollIntoView();
}

main();
