// The pages' logic that needs no browser. test_explorer_logic.py runs this file beside a copy of the modules.

import assert from "node:assert/strict";
import { createPrivateKey, createPublicKey } from "node:crypto";
import { test } from "node:test";

import { matchName, splitInvisible, units } from "./js/format.js";
import { entriesOf, parseJson, writeJson } from "./js/json.js";
import { linkTo, readLink, rememberLink, takeLink } from "./js/links.js";
import { addressOf, setNames } from "./js/names.js";
import { refusalOf, request, streamOrPoll } from "./js/requests.js";
import { followSync } from "./js/sync.js";
import { firstDraft, fitDraft, labelOf, readDraft, sortByNames } from "./js/values.js";
import { publicKeyOf } from "./web/public_key.js";

const [STR, INT, BOOL, ADDRESS] = [
  { type: "string" },
  { type: "integer" },
  { type: "boolean" },
  { type: "string", format: "address" },
];
const optional = (inner) => ({ anyOf: [inner, { type: "null" }] });
const rows = (items) => ({ type: "array", items });
const pair = (...prefixItems) => ({ type: "array", prefixItems });
const record = (properties) => ({ type: "object", properties });
const BAG = record({ content: STR, net_kilos: INT });
const findAddress = (_schema, text) => (["anna", "net1anna"].includes(text) ? "net1anna" : null);
const read = (schema, draft) => readDraft("my_field", schema, draft, findAddress);

test("JSON keeps all digits, texts and the order of keys", () => {
  const text =
    '{"9":9007199254740993,"2":[-9223372036854775808,1e+300,9007199254740991],' +
    '"__proto__":"\\"1\\":12345678901234567890"}';
  const value = parseJson(text);
  assert.deepEqual(entriesOf(value), [
    ["9", 9007199254740993n],
    ["2", [-(2n ** 63n), 1e300, 2 ** 53 - 1]],
    ["__proto__", '"1":12345678901234567890'],
  ]);
  assert.equal(writeJson(value), text);
  assert.equal(parseJson("9007199254740992"), 2n ** 53n);
  assert.throws(() => parseJson("--9007199254740993"));
});

test("an integer is read as it was typed, or refused with its label", () => {
  for (const [text, value] of [
    ["01", 1n],
    [" +7 ", 7n],
    ["\u22125", -5n],
    ["9223372036854775807", 2n ** 63n - 1n],
    ["-9223372036854775808", -(2n ** 63n)],
  ]) {
    assert.equal(read(INT, text), value);
  }
  for (const text of [
    "12.000",
    "1,5",
    "1e3",
    "12 000",
    "0x10",
    "",
    "-",
    "9223372036854775808",
    "-9223372036854775809",
  ]) {
    assert.throws(() => read(INT, text), /^Error: My field /, text);
  }
  assert.throws(
    () =>
      read(rows(BAG), [
        { content: "", net_kilos: "" },
        { content: "a", net_kilos: "1.0" },
      ]),
    { message: /^My field, row 2, Net kilos /, path: ["my_field", 1, "net_kilos"] },
  );
});

test("an amount has either separator, unless that may group thousands", () => {
  for (const [text, value] of [
    ["1,5", 150_000_000n],
    ["0,024", 2_400_000n],
    [",5", 50_000_000n],
    ["1.234", 123_400_000n],
    ["1,2340", 123_400_000n],
    ["1234,567", 123_456_700_000n],
  ]) {
    assert.equal(units(text, "en"), value, text);
  }
  for (const [text, locale] of [
    ["1,234", "en"],
    ["12.000", "en"],
    ["1.234", "de"],
  ])
    assert.throws(() => units(text, locale), /ambiguous/, text);
  assert.equal(units("184467440737.09551615"), 2n ** 64n - 1n);
  assert.throws(() => units("184467440737.09551616"), /is more coins than can exist/);
  for (const text of ["1,234.5", "", ".", "1e3", "-1", "0.000000001"])
    assert.throws(
      () => units(text),
      (error) => error.message.startsWith(`"${text}" is not`),
    );
});

test("empty fields, groups and rows", () => {
  for (const blank of ["", " "]) assert.throws(() => read(STR, blank), /My field needs a text/);
  assert.throws(() => read(BAG, { content: "", net_kilos: "1" }), /Content needs a text/);
  assert.throws(() => read(rows(STR), [""]), /My field needs an entry/);
  assert.deepEqual(
    [
      read(STR, null),
      read({ ...STR, default: "x" }, ""),
      read(rows(STR), []),
      read({ ...rows(STR), default: [] }, [""]),
    ],
    ["", "", [], []],
  );
  assert.deepEqual(read({ ...pair(STR, STR), default: ["a", ""] }, ["a", ""]), ["a", ""]);
  assert.equal(read(optional(STR), ""), null);
  assert.equal(read(optional(STR), ' "null" '), ' "null" ');
  assert.equal(read(optional(BOOL), ""), null);
  assert.equal(read(optional(pair(INT, rows(STR))), ["", [""]]), null);
  assert.deepEqual(read(rows(STR), ["a", "", "b"]), ["a", "b"]);
  assert.deepEqual(read(pair(ADDRESS, BOOL), ["anna", "false"]), ["net1anna", false]);
  assert.throws(() => read(BOOL, ""), /Yes or No/);
  assert.throws(() => read(ADDRESS, "nobody"), /no account is called exactly "nobody"/);
  assert.throws(() => read(optional(pair(INT, INT)), ["1", ""]), /Answer 2 of 2 needs a number/);
});

test("a new field has its default, or one empty row", () => {
  const first = (schema) => firstDraft(schema, () => "anna");
  const line = record({ count: { ...INT, default: 1 } });
  assert.equal(labelOf("price_cents"), "Price cents");
  assert.deepEqual(
    [first(rows(STR)), first({ ...rows(STR), default: [] }), first({ ...rows(ADDRESS), default: ["net1anna"] })],
    [[""], [], ["anna"]],
  );
  assert.deepEqual(
    [first(BOOL), first({ ...BOOL, default: false }), first({ ...INT, default: 2n ** 62n })],
    ["", "false", "4611686018427387904"],
  );
  assert.deepEqual(
    [first(line), first(optional(line)), first(rows(line))],
    [{ count: "1" }, { count: "" }, [{ count: "" }]],
  );
});

test("typed text fits the type of a new version", () => {
  assert.deepEqual(
    [fitDraft(optional(INT), "12"), fitDraft(rows(STR), "a"), fitDraft(STR, ["a"]), fitDraft(BOOL, "a")],
    ["12", ["a"], "a", ""],
  );
  assert.deepEqual(fitDraft(BAG, { content: "tent", gone: "x" }), { content: "tent", net_kilos: "" });
});

const METHOD = record({
  text: STR,
  note: optional(STR),
  count: INT,
  to: ADDRESS,
  pairs: rows(pair(STR, INT)),
  bag: BAG,
});
const readQuery = (query) => readLink(METHOD, new URLSearchParams(query), findAddress);

test("a link carries every value unchanged, and a repeated argument is a choice", () => {
  const values = {
    text: "a&b=c+d #?%",
    note: "null",
    count: 2n ** 63n - 1n,
    to: "net1anna",
    pairs: [["x", 1]],
    bag: { content: "", net_kilos: -1 },
  };
  const [, query] = linkTo("app", "act", METHOD, values).split("?");
  assert.deepEqual(
    [...readQuery(query)],
    Object.entries(values).map(([name, value]) => [name, [value]]),
  );
  assert.deepEqual(readQuery('pairs=[]&pairs=[["a",1]]').get("pairs"), [[], [["a", 1]]]);
});

test("a link with an unknown argument or a wrong type is refused by name", () => {
  const wrong = [
    "other=1",
    "__proto__=1",
    "constructor=1",
    "count=12.000",
    "count=1e3",
    "count=",
    "count=null",
    'count="1"',
    "count=9223372036854775808",
    "count=1&count=x",
    "note=plain",
    "to=nobody",
    "text=%00",
  ];
  for (const query of [
    ...wrong,
    'pairs=[["a",1.0]]',
    'pairs=[["a"]]',
    'pairs=[["a",1,2]]',
    "pairs={}",
    'bag={"content":""}',
    'bag={"content":"","net_kilos":1,"more":1}',
    'note="\\ud800"',
  ]) {
    assert.throws(
      () => readQuery(query),
      (error) => error.message.includes(query.split("=")[0]),
      query,
    );
  }
});

test("invisible characters become escapes", () => {
  assert.equal(
    splitInvisible("a b\u200d\u00ad\u3164\u00a0\n\ufe0f\u{e0041} ").join(""),
    "a b\\u{200d}\\u{ad}\\u{3164}\\u{a0}\\u{a}\\u{fe0f}\\u{e0041}\\u{20}",
  );
});

test("a link is remembered once, and for ten minutes", (context) => {
  const stored = new Map();
  Object.defineProperty(globalThis, "localStorage", {
    value: {
      setItem: (name, text) => stored.set(name, text),
      getItem: (name) => stored.get(name) ?? null,
      removeItem: (name) => stored.delete(name),
    },
  });
  let nowMs = 1e9;
  context.mock.method(Date, "now", () => nowMs);
  for (const [laterMs, expected] of [
    [599_000, "#/app/a/b"],
    [601_000, null],
    [-1, null],
  ]) {
    rememberLink("#/app/a/b");
    nowMs += laterMs;
    assert.deepEqual([takeLink(), takeLink()], [expected, null]);
  }
});

/** Replaces `fetch` by one whose body gets only what the returned function writes, and ends only by an abort. */
function mockSilentNode(context) {
  let stream;
  context.mock.timers.enable({ apis: ["setTimeout"] });
  context.mock.method(globalThis, "fetch", async (_url, { signal }) => {
    signal.addEventListener("abort", () => stream.error(signal.reason));
    return new Response(new ReadableStream({ start: (controller) => (stream = controller) }));
  });
  return async (text) => {
    stream.enqueue(new TextEncoder().encode(text));
    await new Promise(setImmediate);
  };
}

test("a request fails if its answer stops halfway", async (context) => {
  const write = mockSilentNode(context);
  const failure = assert.rejects(request("status"), { isTransient: true });
  await write("{");
  context.mock.timers.tick(30_000);
  await failure;
});

test("a stream lasts while comments arrive, and fails after a silence", async (context) => {
  const [write, events] = [mockSilentNode(context), []];
  const failure = assert.rejects(
    request("events", { listener: { onOpen: () => {}, onEvents: (some) => events.push(...some) } }),
    { isTransient: true },
  );
  for (const piece of [":\n\n", ":\n\n", "id: 1\nevent: ti", "p\ndata: {}\n\n"]) {
    await write(piece);
    context.mock.timers.tick(39_000);
  }
  context.mock.timers.tick(1_000);
  await failure;
  assert.deepEqual(events, [{ kind: "tip", data: "{}" }]);
});

test("a stream is not open before its body begins", async (context) => {
  mockSilentNode(context);
  const failure = assert.rejects(
    request("events", { listener: { onOpen: assert.fail, onEvents: assert.fail } }),
    ({ cause }) => cause.name === "AbortError",
  );
  await new Promise(setImmediate);
  context.mock.timers.tick(5_000);
  await failure;
});

test("polls replace a stream until it opens, but not after a refusal", async (context) => {
  context.mock.method(globalThis, "setTimeout", (callback) => callback());
  const steps = [];
  const options = { signal: new AbortController().signal, onOpen: () => steps.push("open") };
  const poll = () => steps.push("poll");
  const failures = [{ status: 503 }, { isTransient: true }];
  const readStream = async ({ listener }) => {
    steps.push("stream");
    return failures.length ? Promise.reject(failures.shift()) : listener.onOpen();
  };
  await streamOrPoll(readStream, poll, options);
  assert.equal(steps.join(" "), "stream poll poll stream poll poll poll poll stream open");

  failures.push({ status: 401 });
  await assert.rejects(streamOrPoll(readStream, assert.fail, options), { status: 401 });
});

test("a browser that cannot export a key finds the same public key", async (context) => {
  context.mock.method(crypto.subtle, "exportKey", () => Promise.reject(new DOMException("", "OperationError")));
  for (let byte = 0; byte < 16; byte += 1) {
    const seed = Buffer.alloc(32, byte);
    const der = Buffer.concat([Buffer.from("302e020100300506032b657004220420", "hex"), seed]);
    const expected = createPublicKey(createPrivateKey({ key: der, format: "der", type: "pkcs8" })).export({
      format: "jwk",
    }).x;
    const key = await crypto.subtle.importKey("pkcs8", der, "Ed25519", true, ["sign"]);
    assert.equal(Buffer.from(await publicKeyOf(key, seed)).toString("base64url"), expected);
    await assert.rejects(publicKeyOf(key, Buffer.alloc(32, 99)), { name: "NotSupportedError" });
  }
});

test("a new version is read again if the application had not reached its block yet", async () => {
  const makeElement = () => ({ setAttribute() {}, append() {} });
  const document = { documentElement: { dataset: {} }, createElement: makeElement, getElementById: makeElement };
  // A real channel would keep Node.js running.
  Object.assign(globalThis, { matchMedia: () => ({}), document, BroadcastChannel: class {} });
  const { followVersions } = await import("./js/views/app.js");
  const page = { on: (_kind, listener) => (page.onTip = listener), every: (_seconds, tick) => (page.onTimer = tick) };
  const details = { height: 3, versions: [{ height: 1 }, { height: 6 }] };
  let reads = 0;
  followVersions(
    page,
    () => details,
    () => (reads += 1),
  );
  page.onTip({ height: 4 });
  assert.equal(reads, 0);
  page.onTip({ height: 5 });
  details.height = 4;
  page.onTimer();
  assert.equal(reads, 2);
  details.height = 5;
  page.onTimer();
  page.onTip({ height: 6 });
  assert.equal(reads, 2);
});

test("a written name matches an account only if it is complete and fits no other", () => {
  const names = ["ben-okafor", "muller-jorg", "soren-oneil", "kim-lee", "kim-lee2"];
  const match = (text) => matchName(text, names).match;
  assert.deepEqual([" Ben  Okafor ", "Jörg Müller", "O’Neil, Søren"].map(match), names.slice(0, 3));
  for (const text of ["", "-", "Ben", "Ben Oka", "Ben Okafor 李", "Ben Okafor (revoked)", "Kim Lee"])
    assert.equal(match(text), null, text);
  assert.deepEqual(matchName("Kim Lee", names).similar, ["kim-lee", "kim-lee2"]);
});

test("a name as printed on a card is refused only if a namesake has all its words", () => {
  Object.assign(globalThis, { Option: class {}, document: { getElementById: () => ({ replaceChildren() {} }) } });
  for (const [other, isFound] of [
    ["jana-meier", true],
    ["jan-meierhofer", true],
    ["jan-meier2", false],
    ["meier-jan", false],
    ["jan-peter-meier", false],
  ]) {
    setNames(["jan-meier", other].map((name) => ({ name, address: `net1${name}`, revoked: false })));
    assert.equal(addressOf("Jan Meier"), isFound ? "net1jan-meier" : "Jan Meier", other);
  }
});

test("rows are ordered by the names in their keys, and otherwise as the node has them", () => {
  const nameOf = (address) => ({ net1a: "zoe", net1c: "ben" })[address] ?? null;
  const sort = (schema, ...keys) =>
    sortByNames(
      keys.map((key) => ({ key })),
      schema,
      nameOf,
    )
      .map(({ key }) => String(key))
      .join(" ");
  assert.equal(sort(ADDRESS, "net1a", "net1b", "net1c"), "net1c net1a net1b");
  assert.equal(sort(pair(INT, ADDRESS), [9, "net1a"], [9, "net1c"], [10, "net1c"]), "9,net1c 9,net1a 10,net1c");
  assert.equal(sort(pair(ADDRESS, INT), ["net1a", 1], ["net1c", 9], ["net1c", 10]), "net1c,9 net1c,10 net1a,1");
  assert.equal(sort(STR, "net1a", "net1c"), "net1a net1c");
});

test("only the node's own error has a code", () => {
  const refusal = (status, type, text) => refusalOf({ status, text, headers: new Headers({ "content-type": type }) });
  assert.deepEqual(refusal(404, "application/json", '{"error":{"code":-5,"message":"none"}}'), {
    code: -5,
    message: "none",
  });
  assert.deepEqual(refusal(404, "text/plain; charset=utf-8", "404 page not found\n"), {
    code: null,
    message: "404 page not found",
  });
  for (const text of ["<h1>Not Found</h1>", '{"error":{"code":404,"message":"none"}}', '{"message":"none"}', "null"])
    assert.equal(refusal(404, "text/html", text), null, text);
  assert.equal(refusal(502, "text/plain; charset=utf-8", "Bad Gateway"), null);
});

test("the banner shows for a refused chain and for lost peers, but not for other warnings", (context) => {
  context.mock.method(globalThis, "setInterval", () => 0);
  function isShown(code, problem, outage = null) {
    const status = {
      sync: { behind: false, problem },
      peers: { inbound: 0, outbound: 1 },
      coded_warnings: [{ code }],
      peer_outage: outage,
    };
    const live = Object.assign(new EventTarget(), { state: "live", status });
    const banner = { hidden: true };
    followSync(banner, live);
    live.dispatchEvent(new Event("state"));
    return !banner.hidden;
  }
  for (const problem of [null, "reorganisation"]) {
    for (const code of ["needs-update", "branch-too-deep", "suspect-block"]) assert.ok(isShown(code, problem), code);
    for (const code of ["certificate", "peer-unreachable"]) assert.ok(!isShown(code, problem), code);
    assert.ok(isShown("certificate", problem, "1-1"));
  }
});
