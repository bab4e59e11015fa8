/**
 * One application: a form for each action if the browser can sign, its views, its tables and its latest calls.
 * The calls and the rows of the browser's own key come first.
 *
 * With `?table=NAME` the page shows only that table, and with `?receipts` only the receipts, in larger pages.
 *
 * A whole class has this page open. So an empty block causes no request, and the tables and views are read only if the
 * application's digest or version has changed.
 */

import { blockDates, decodeCall, plainReason, receiptOutcome, statusBadge } from "../calls.js";
import { sendingObstacle } from "../card.js";
import { h, quiet } from "../dom.js";
import { count, number, visible } from "../format.js";
import { identity } from "../identity.js";
import { writeJson } from "../json.js";
import { ActionItem, fillList, itemList, ViewItem } from "../methods.js";
import { nameOf } from "../names.js";
import { accountLink, card, empty, facts, heading, heightLink, keyed, long, pager } from "../parts.js";
import { docstring, framed, grid, partType, shape } from "../shapes.js";
import { hasAddress, isOptional, kindOf, labelOf, partsOf, sortByNames, typeName } from "../values.js";
import { stateBadge } from "./apps.js";

const PREVIEW = 10;
const LIMIT = 100;
/** The node orders a table by address, so a table with names is read in pages that hold a whole school. */
const NAMED_LIMIT = 1_000;
/**
 * The most calls of the browser's own key that are shown, and the entries of its history that are searched for them.
 */
const OWN_CALLS = 3,
  OWN_HISTORY = 25;
/** An application that is further behind the tip is being rebuilt, and a read would only wait for its timeout. */
const MAX_LAG = 10;
const VERSION_POLL_S = 3;

export function app(page) {
  const path = `apps/${encodeURIComponent(page.name)}`;
  const only = page.parameters.get("table");
  const isWhole = only === null && !page.parameters.has("receipts");
  const [actions, views] = [new Map(), new Map()];
  /** For each resource, its last `answer` and the `state` of the application or the chain that it belongs to. */
  const answers = new Map();
  const dateOf = blockDates(page);
  let details = null,
    tipHeight = 0,
    viewsState = null,
    hasFailed = false;

  const read = async (resource, parameters, state) => {
    if (answers.get(resource)?.state === state) return answers.get(resource).answer;
    const answer = await page.getOrError(resource, parameters);
    if (answer.error) hasFailed = true;
    else answers.set(resource, { state, answer });
    return answer;
  };

  const readCards = async (changes, isClosed) => {
    // While the application executes a block, its digest is older than the rows that a read then gets.
    const state = writeJson([details.digest, details.file_sha256, details.state === "ready" || changes]);
    const limit = isWhole ? PREVIEW : LIMIT;
    const cursor = (name) => (isWhole ? null : page.parameters.get(name));
    const rowLimit = (name) => {
      if (!hasAddress(details.tables[name].properties.key)) return limit;
      if (isWhole) return LIMIT; // The preview searches these for the browser's own rows and the first names.
      return isClosed ? NAMED_LIMIT : LIMIT;
    };
    const table = async (name) =>
      tableCard(
        details,
        name,
        await read(`${path}/tables/${name}`, { after: cursor("after"), limit: rowLimit(name) }, state),
        isWhole,
        cursor("after"),
      );
    const readReceipts = () =>
      read(`${path}/receipts`, { before: cursor("before"), limit }, `${changes} ${details.file_sha256}`);
    // This card is drawn after all other reads, because a date that arrived between drawing and showing would be lost.
    const drawReceipts = (answer) => receiptsCard(details, answer, isWhole, cursor("before"), dateOf);
    if (only !== null)
      return Object.hasOwn(details.tables, only) ? table(only) : empty("This application has no such table.");
    if (!isWhole) return drawReceipts(await readReceipts());
    const refreshViews = async () => {
      if (viewsState === state) return;
      if ((await Promise.all(Object.keys(details.views).map((name) => views.get(name).refresh()))).every(Boolean))
        viewsState = state;
      else hasFailed = true;
    };
    const [tables, receipts, own] = await Promise.all([
      Promise.all(Object.keys(details.tables).map(table)),
      readReceipts(),
      readOwnReceipts(read, details, changes),
      refreshViews(),
    ]);
    return [ownCallsCard(details, own, dateOf), ...tables, drawReceipts(receipts)];
  };

  const refresh = page.refresher(async () => {
    const { changes } = page.live;
    let status;
    [details, status] = await Promise.all([page.get(path), page.live.readStatus()]);
    tipHeight = Math.max(tipHeight, status.height);
    hasFailed = false;
    const obstacle = sendingObstacle(() => {});
    const maySend = status.development || (identity.isOn && obstacle === null);
    const actionItems = itemsOf(
      actions,
      isWhole && maySend ? details.actions : {},
      (name) => new ActionItem(page, name),
    );
    const viewItems = itemsOf(views, isWhole ? details.views : {}, (name) => new ViewItem(page, name));
    for (const item of viewItems) item.update(details.views[item.name]);
    for (const item of actionItems) {
      item.update(details.actions[item.name]);
      item.offerSenders(status, obstacle === null);
    }
    const isReadable =
      details.state === "ready" || (details.state !== "stalled" && tipHeight - details.height <= MAX_LAG);
    const cards = isReadable ? await readCards(changes, status.closed) : unreadable(details, tipHeight);
    page.show(
      details.name,
      keyed("heading", heading(labelOf(details.name), (!isReadable || details.error) && stateBadge(details))),
      isWhole ? docstring(details.description) : backLink(details),
      warnings(details),
      isWhole && !status.development && obstacle,
      actionItems.length > 0 &&
        keyed(
          "actions",
          card(
            "What you can do",
            quiet("“Share” makes a link to a form, with what you have filled in."),
            itemList("actions"),
          ),
        ),
      viewItems.length > 0 && keyed("views", card("What you can look up", null, itemList("views"))),
      cards,
      detailsCard(details),
    );
    if (page.isEnded) return;
    fillList("actions", actionItems);
    fillList("views", viewItems);
  });
  page.on("tip", ({ height }) => (tipHeight = height));
  page.on("change", refresh);
  followVersions(page, () => details, refresh);
  page.poll(
    refresh,
    () => hasFailed || (details !== null && details.state !== "ready" && tipHeight - details.height > 1),
  );
}

/** Calls `refresh` until the details belong to the version of the next block. Even an empty block can activate one. */
export function followVersions(page, currentDetails, refresh) {
  let tipHeight = 0;
  const check = () => {
    const details = currentDetails();
    if (details?.versions.some((version) => version.height > details.height + 1 && version.height <= tipHeight + 1))
      refresh();
  };
  page.on("tip", ({ height }) => {
    tipHeight = height;
    check();
  });
  // The application may not have executed the block when its event arrives.
  page.every(VERSION_POLL_S, check);
}

/** Returns an item for each of `schemas`. `known` keeps the items by name, and `create` makes a new one. */
function itemsOf(known, schemas, create) {
  return Object.keys(schemas).map((name) => {
    if (!known.has(name)) known.set(name, create(name));
    return known.get(name);
  });
}

/**
 * Returns the receipts of the latest calls that the browser's key has sent to the actions that an application has now.
 * A pruned node may have lost them.
 *
 * read: gets a resource, its parameters, and the state of the chain that the answer depends on.
 * select: gets those calls as `decodeCall` returns them, the newest first, and returns the wanted ones.
 */
export async function readOwnReceipts(read, details, changes, select = (calls) => calls.slice(0, OWN_CALLS)) {
  if (identity.node === null) return [];
  const { transactions = [] } = await read(`account/${identity.node.address}/history`, { limit: OWN_HISTORY }, changes);
  const decoded = transactions.map((tx) => ({ ...decodeCall(tx), txid: tx.txid, blockhash: tx.blockhash }));
  const calls = select(
    decoded.filter(({ app, action }) => app === details.name && Object.hasOwn(details.actions, action)),
  );
  const receipts = await Promise.all(
    calls.map(({ txid, blockhash }) =>
      read(`apps/${details.name}/receipts/${txid}`, {}, `${blockhash} ${details.file_sha256}`),
    ),
  );
  return receipts.filter((receipt) => !receipt.error);
}

/** Returns the link from a part of an application to its whole page. */
export const backLink = ({ name }) =>
  h("a", { class: "back", href: `#/app/${name}` }, `← ${labelOf(name)}: all forms and results`);

export function warnings({ error, history_changed: hasChanged, previous, peers_differing: differing }) {
  const lines = [
    error && visible(error),
    hasChanged && "Old blocks have other results than before the file, Python or pychain changed.",
    previous && `The results of the previous files are gone. The node keeps those files in ${visible(previous)}.`,
    differing > 0 &&
      `The digest differs from that of ${count(differing, "peer")}. They may run other files or another ` +
        "version of Python, or the code may not be deterministic.",
  ];
  return lines.filter(Boolean).map((line) => h("p", { class: "card warning", "data-key": line }, line));
}

function unreadable(details, tipHeight) {
  const why =
    details.state === "stalled"
      ? "The application is stalled, so its tables are out of date."
      : `The application is at block ${number(details.height)} of ${number(tipHeight)}.`;
  return keyed(
    "unreadable",
    card("Tables", null, empty(why, "The tables and receipts appear when it has reached the tip.")),
  );
}

/** Returns a method as its file declares it, such as `vote(poll: str, option: str)`. */
function signature(name, schema) {
  return `${name}(${Object.entries(schema.properties)
    .map(([parameter, type]) => `${parameter}: ${typeName(type)}`)
    .join(", ")})`;
}

function detailsCard(details) {
  const version = ({ height, file_sha256: hash }) => [
    `Version from block ${number(height)}${height > details.height + 1 ? " (not active yet)" : ""}`,
    long(hash, { copy: true }),
  ];
  const tableType = (name, { properties: { key, value } }) => `${name}: Table[${typeName(key)}, ${typeName(value)}]`;
  const lines = (title, schemas, describe) =>
    Object.keys(schemas).length > 0 && [
      title,
      Object.entries(schemas).map((entry) => h("p", { class: "hex" }, describe(...entry))),
    ];
  const rows = [
    [
      "State",
      [
        stateBadge(details),
        " read at block ",
        heightLink(details.height, details.blockhash),
        " ",
        h("a", { href: `api/v1/apps/${details.name}` }, "JSON"),
      ],
    ],
    lines("Actions", details.actions, signature),
    lines("Views", details.views, signature),
    lines("Tables", details.tables, tableType),
    ["Digest", long(details.digest, { copy: true })],
    ["SHA-256 of the file", long(details.file_sha256, { copy: true })],
    ["Source", details.published ? "published by the network's administrator" : "this node's own files"],
    ...details.versions.map(version),
  ];
  return h(
    "details",
    { class: "card raw", "data-key": "details" },
    h("summary", null, "Technical details"),
    facts(rows),
  );
}

// --- tables and receipts

const jsonLink = (details, resource) =>
  h("a", { class: "json", href: `api/v1/apps/${details.name}/${resource}` }, "Data for programs");

/** Returns true if a value is the address of the browser's key, or contains it. */
function isOwn(value) {
  return typeof value === "object" && value !== null
    ? Object.values(value).some(isOwn)
    : value === identity.node?.address;
}

function tableCard(details, name, { rows: unsorted = [], next, error }, isPreview, after) {
  const { key, value } = details.tables[name].properties;
  const route = `#/app/${details.name}?table=${name}`;
  const columns = [...columnsOf("key", key), ...columnsOf("value", value)];
  const all = sortByNames(unsorted, key, nameOf);
  const isOwnRow = (row) => hasAddress(key) && isOwn(row.key);
  const rows = isPreview ? [...all.filter(isOwnRow), ...all.filter((row) => !isOwnRow(row))].slice(0, PREVIEW) : all;
  const options = {
    label: name,
    keys: rows.map((row) => writeJson(row.key)),
    classes: rows.map((row) => isOwnRow(row) && "own"),
  };
  const draw = () =>
    grid(
      columns.map((column) => column.title),
      rows.map((row) => columns.map((column) => column.cell(row))),
      options,
    );
  const content = error ? empty(visible(error.message)) : rows.length ? framed(draw()) : empty("Nothing yet.");
  const more =
    isPreview &&
    (next || all.length > PREVIEW) &&
    h("p", { class: "more-rows" }, h("a", { href: route }, `Only ${PREVIEW} rows; show all`));
  const made = keyed(`table-${name}`, card(labelOf(name), jsonLink(details, `tables/${name}`), content, more));
  return isPreview
    ? made
    : [made, pager(after && route, next && `${route}&after=${encodeURIComponent(next)}`, ["First", "Next"])];
}

/** Returns the columns for the `key` or the `value` of a row. Only the fields of a record have names, and so titles. */
function columnsOf(side, schema) {
  if (isOptional(schema) || kindOf(schema) !== "group")
    return [{ title: null, cell: (row) => shape(row[side], { schema }) }];
  // The rows of a block before a new version may lack that version's fields.
  return partsOf(schema).map((part) => ({
    title: schema.properties ? part.label : null,
    cell: (row) => shape(row[side][part.key] ?? null, { schema: part.schema }),
  }));
}

export function ownCallsCard(details, receipts, dateOf) {
  const items = receipts.map((receipt) => receiptItem(receipt, details.actions, dateOf));
  return items.length > 0 && keyed("own", card("What you sent last", null, h("ol", { class: "receipts" }, items)));
}

function receiptsCard(details, { receipts, next, error }, isPreview, before, dateOf) {
  const route = `#/app/${details.name}?receipts`;
  const list = () =>
    h(
      "ol",
      { class: "receipts" },
      receipts.map((receipt) => receiptItem(receipt, details.actions, dateOf)),
    );
  const content = error
    ? empty(visible(error.message))
    : receipts.length
      ? list()
      : empty("Nothing has been recorded yet.");
  const more = isPreview && next && h("p", { class: "more-rows" }, h("a", { href: route }, "Show older ones"));
  const made = keyed("receipts", card("What was sent", jsonLink(details, "receipts"), content, more));
  return isPreview
    ? made
    : [made, pager(before && route, next && `${route}&before=${encodeURIComponent(next)}`, ["Newest", "Older"])];
}

function receiptItem(receipt, actions, dateOf) {
  const { txid, sender, action, status, blockhash } = receipt;
  const title = action === null ? (status === "refused" ? "Malformed call" : "Payment") : labelOf(action);
  const schema = Object.hasOwn(actions, action) ? actions[action] : null;
  // A call has its arguments in alphabetical order, and the form in the order of the file.
  const names = [
    ...new Set([...Object.keys(schema?.properties ?? {}), ...Object.keys(receipt.arguments ?? {})]),
  ].filter((name) => Object.hasOwn(receipt.arguments ?? {}, name));
  const values = names.map((name) =>
    h(
      "div",
      null,
      h("dt", null, visible(labelOf(name))),
      h("dd", null, framed(shape(receipt.arguments[name], { schema: partType(schema, name) }))),
    ),
  );
  const outcome = receiptOutcome({ ...receipt, reason: receipt.reason && plainReason(receipt.reason) });
  return h(
    "li",
    { "data-key": txid },
    h(
      "p",
      null,
      h("strong", null, title),
      quiet("by"),
      accountLink(sender),
      statusBadge(status),
      dateOf(blockhash),
      h("a", { class: "json", href: `#/tx/${txid}` }, "Technical details"),
    ),
    (values.length > 0 || outcome) &&
      h(
        "dl",
        null,
        values,
        outcome && h("div", null, h("dt", null, receipt.reason === null ? "Result" : "Reason"), h("dd", null, outcome)),
      ),
  );
}
