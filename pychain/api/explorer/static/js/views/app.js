/**
 * One application: its state, tables, receipts and views, and a form for each action if the browser can sign.
 *
 * With `?table=NAME` the page shows only that table, and with `?receipts` only the receipts, in larger pages.
 */

import { callText, receiptOutcome, statusBadge } from "../calls.js";
import { call } from "../development.js";
import { h, patch } from "../dom.js";
import { count, jsonText, number, visible } from "../format.js";
import { parameterForm, parseArguments, toQuery, typeName } from "../forms.js";
import { identity } from "../identity.js";
import { loadNames } from "../names.js";
import { accountLink, button, card, empty, facts, heading, heightLink, jsonWithNames, long, pager, table, transactionLink } from "../parts.js";
import { POLL_S, stateBadge } from "./apps.js";
import { sentence } from "./key.js";

const PREVIEW = 10;
const LIMIT = 100;
/** An application that is further behind the tip is being rebuilt, and a read would only wait for its timeout. */
const MAX_LAG = 10;
const DEVELOPMENT_KEYS = 10;
const OWN_KEY = "own";

const RECEIPT_COLUMNS = [
  { title: "Transaction", kind: "short key", cell: (receipt) => transactionLink(receipt.txid) },
  { title: "Sender", kind: "short", cell: (receipt) => accountLink(receipt.sender) },
  { title: "Call", kind: "rest half", cell: (receipt) => callText(receipt.action ?? (receipt.status === "refused" ? "malformed call" : "payment"), receipt.arguments) },
  { title: "Status", kind: "flag", cell: (receipt) => statusBadge(receipt.status) },
  { title: "Outcome", kind: "value", cell: receiptOutcome },
  { title: "Block", kind: "number when", cell: (receipt) => heightLink(receipt.height, receipt.blockhash) },
];

export function app(page) {
  const path = `apps/${encodeURIComponent(page.name)}`;
  /** Reads a resource of the application. An error of the node becomes the result {error}. */
  const read = (resource, parameters) => page.get(`${path}/${resource}`, parameters).catch((error) => (error.status ? { error } : Promise.reject(error)));
  /** The last submission of each form, by the name of its action, or by the id of its view's form. */
  const submitted = new Map();
  const refresh = page.refresher(async () => {
    const [details, status] = await Promise.all([page.get(path), page.get("status")]);
    const context = { details, status, read, submitted, refresh, parameters: page.parameters };
    const isReadable = details.state !== "stalled" && status.height - details.height <= MAX_LAG;
    const parts = isReadable ? await Promise.all(sections(context)) : [unreadable(details, status)];
    page.show(details.name, heading(details.name, stateBadge(details), summary(details)), warnings(details), parts, state(details));
  });
  page.on("tip reorg tx", refresh);
  page.every(POLL_S, refresh);
}

/** Returns a promise for each card between the heading and the state. */
function sections(context) {
  const { details, parameters } = context;
  const back = h("a", { href: `#/app/${details.name}` }, `← All of ${details.name}`);
  const only = parameters.get("table");
  if (only !== null) return [back, Object.hasOwn(details.tables, only) ? tableCard(context, only, LIMIT) : empty("This application has no such table.")];
  if (parameters.has("receipts")) return [back, receiptsCard(context, LIMIT)];
  return [
    actionsCard(context),
    ...Object.keys(details.tables).map((name) => tableCard(context, name, PREVIEW)),
    formsCard(context, "Views", "results follow the tip", details.views, viewForm),
    receiptsCard(context, PREVIEW),
  ];
}

function summary({ height, blockhash }) {
  return h("p", { class: "sub" }, h("span", null, "Application, at block ", heightLink(height, blockhash)));
}

function warnings({ error, history_changed: hasChanged, previous, peers_differing: differing }) {
  const lines = [
    error && visible(error),
    hasChanged && "Old blocks have other results than before the file, Python or pychain changed.",
    previous && `The results of the previous files are gone. The node keeps those files in ${visible(previous)}.`,
    differing > 0 && `The digest differs from that of ${count(differing, "peer")}. They may run other files or another version of Python, or the code may not be deterministic.`,
  ];
  return lines.filter(Boolean).map((line) => h("p", { class: "card warning", "data-key": line }, line));
}

function unreadable(details, status) {
  const why = details.state === "stalled" ? "The application is stalled, so its tables are out of date." : `The application is at block ${number(details.height)} of ${number(status.height)}.`;
  return card("Tables", null, empty(why, "The tables and receipts appear when it has reached the tip."));
}

function state(details) {
  const version = ({ height, file_sha256: hash }) => [`Version from block ${number(height)}${height > details.height + 1 ? " (not active yet)" : ""}`, long(hash, { copy: true })];
  const rows = [
    ["Digest", long(details.digest, { copy: true })],
    ["SHA-256 of the file", long(details.file_sha256, { copy: true })],
    ["Source", details.published ? "published by the network's administrator" : "this node's own files"],
    ...details.versions.map(version),
  ];
  return keyed("state", card("State", h("a", { href: `api/v1/apps/${details.name}` }, "JSON"), facts(rows)));
}

/** Gives a card an identity, so that an update of the page never mistakes it for its neighbour. */
function keyed(key, element) {
  element.dataset.key = key;
  return element;
}

const errorText = (error) => visible(error.message);

// --- tables and receipts

async function tableCard({ details, read, parameters }, name, limit) {
  const after = limit === LIMIT ? parameters.get("after") : null;
  const { rows, next, error } = await read(`tables/${name}`, { after, limit });
  const { key, value } = details.tables[name].properties;
  const route = `#/app/${details.name}?table=${name}`;
  const columns = [...columnsOf("key", key), ...columnsOf("value", value)];
  const content = error ? empty(errorText(error)) : rows.length ? table(name, columns, rows, (row) => jsonText(row.key)) : empty("No rows.");
  const type = h("span", { class: "quiet method" }, `Table[${typeName(key)}, ${typeName(value)}]`);
  if (limit === PREVIEW) return keyed(`table-${name}`, card(name, [type, next && h("a", { href: route }, `First ${PREVIEW} rows; show all`)], content));
  return [card(name, type, content), pager(after && route, next && `${route}&after=${encodeURIComponent(next)}`, ["First", "Next"])];
}

/** Returns the columns for the `key` or the `value` of a row. Records and fixed tuples get a column for each part. */
function columnsOf(side, schema) {
  const column = (title, type, pick) => ({ title, kind: "value", cell: (row) => valueCell(pick(row[side]), type) });
  if (schema.prefixItems) return schema.prefixItems.map((type, index) => column(`${side} ${index + 1}`, type, (parts) => parts[index]));
  if (schema.type === "object") return Object.entries(schema.properties).map(([name, type]) => column(name, type, (record) => record[name]));
  return [column(side, schema, (whole) => whole)];
}

function valueCell(value, schema) {
  if (typeof value === "string" && (schema.anyOf?.[0] ?? schema).format === "address") return accountLink(value);
  return h("span", { class: "memo" }, schema.type === "string" && value ? visible(value) : jsonWithNames(value));
}

async function receiptsCard({ details, read, parameters }, limit) {
  const before = limit === LIMIT ? parameters.get("before") : null;
  const { receipts, next, error } = await read("receipts", { before, limit });
  const route = `#/app/${details.name}?receipts`;
  const content = error ? empty(errorText(error)) : receipts.length ? table("Receipts", RECEIPT_COLUMNS, receipts, (receipt) => receipt.txid) : empty("No call has been mined yet.");
  if (limit === PREVIEW) return keyed("receipts", card("Latest receipts", next && h("a", { href: route }, "All receipts"), content));
  return [card("Receipts", null, content), pager(before && route, next && `${route}&before=${encodeURIComponent(next)}`, ["Newest", "Older"])];
}

// --- actions and views

/** Returns a card with a form for each of `schemas`, or null if there are none. `build` returns a form, its outcome and a link. */
async function formsCard(context, title, note, schemas, build) {
  const items = Object.entries(schemas).map(async ([name, schema]) => {
    // A new version of the application replaces only the forms whose parameters it changes.
    const [form, outcome, link] = await build(context, name, schema, `${name}-${jsonText(schema.properties)}`);
    const about = h("h3", null, name, schema.description && h("span", { class: "quiet" }, schema.description));
    return h("li", { "data-key": name }, about, form, h("div", { class: "outcome", role: "status" }, outcome), link);
  });
  return items.length ? keyed(title, card(title, h("span", { class: "quiet" }, note), h("ol", { class: "forms" }, await Promise.all(items)))) : null;
}

function actionsCard(context) {
  const { details, status } = context;
  if (identity.node) return formsCard(context, "Actions", status.development ? "only your key's calls get a dry run" : "signed with your key", details.actions, actionForm);
  if (status.development) return formsCard(context, "Actions", "sent without a dry run, and signed by a development key", details.actions, actionForm);
  const [reason, remedy] = identity.problem ? [`The stored key cannot be used. ${sentence(identity.problem)}`, "To the wallet"] : ["Calling an action needs a key.", "Use your link, or create a key"];
  return identity.isOn && keyed("no-key", card("Actions", null, empty(reason, h("a", { href: "#/wallet" }, remedy))));
}

async function actionForm({ details, status, read, submitted, refresh }, name, schema, id) {
  const { node } = identity;
  const developmentKeys = Array.from({ length: status.development ? DEVELOPMENT_KEYS : 0 }, (_, key) => [key, `key ${key}`]);
  const senders = [...(node ? [[OWN_KEY, "your key"]] : []), ...developmentKeys];
  const form = parameterForm({ id: `${id}-${node?.address}`, schema, button: "Send", senders }, async (texts, sender) => {
    // The outcome is also drawn here, because a page is not updated while the node is unreachable.
    const slot = form.nextSibling; // A new version may replace the form while its call is being sent.
    const report = (last, ...outcome) => (submitted.set(name, last), patch(slot, outcome));
    report(null, "Sending …");
    try {
      if (status.closed) await loadNames().catch(() => {}); // A name may be newer than the page.
      const values = parseArguments(schema, texts);
      const txid = await (sender === OWN_KEY ? node.app(details.name).send(name, values) : call("dev_callapp", details.name, name, values, Number(sender)));
      report({ txid }, statusBadge("pending"));
    } catch (error) {
      report(error.txid ? { txid: error.txid } : { error }, sendingProblem(error));
    }
    refresh();
  });
  const last = submitted.get(name);
  const receipt = last?.txid && (await read(`receipts/${last.txid}`));
  // The form may have been sent again while its last receipt was read.
  if (submitted.get(name) === null) return [form, "Sending …"];
  if (!last) return [form, null];
  if (last.error) return [form, sendingProblem(last.error)];
  if (receipt.error) return [form, problem(`No receipt: ${errorText(receipt.error)}`)];
  const mineOne = () => call("generatetoaddress", 1, status.development.payee).catch((error) => submitted.set(name, { error })).then(refresh);
  const mine = status.development && keyed("mine", button("Mine a block", mineOne));
  const block = receipt.height === null ? mine : h("span", null, "in block ", heightLink(receipt.height, receipt.blockhash));
  return [form, [statusBadge(receipt.status), receiptOutcome(receipt), transactionLink(receipt.txid), block]];
}

const problem = (text) => h("span", { class: "problem" }, text);

function sendingProblem(error) {
  return problem(`${error.txid ? "Possibly sent" : "Not sent"}: ${visible(error.name === "CallError" ? error.reason : error.message)}`);
}

async function viewForm({ details, read, submitted, refresh }, name, schema, id) {
  const form = parameterForm({ id, schema, button: "Run" }, (texts) => {
    submitted.set(id, texts);
    refresh();
  });
  const link = (query) => h("a", { class: "share", href: `#/app/${details.name}/${name}${query ? `?${query}` : ""}` }, "Link to this view");
  if (!submitted.has(id)) return [form, null, schema.required.length === 0 && link("")];
  let query;
  try {
    query = String(toQuery(schema, parseArguments(schema, submitted.get(id))));
  } catch (error) {
    return [form, problem(errorText(error))];
  }
  const { result, error } = await read(`views/${name}?${query}`);
  return [form, error ? problem(errorText(error)) : h("span", { class: "memo hex" }, jsonWithNames(result)), link(query)];
}
