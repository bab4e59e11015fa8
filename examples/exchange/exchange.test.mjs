// Tests the exchange from JavaScript. The nodes are simulated but listen on real ports, and the test controls their
// clock. It needs Node.js 26.
//
//     node --test

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, test } from "node:test";

const ALICE = "dpyc1crk44g40aelp2qxaqaq05kq5scpx7dp0cl6tpvad0a5hsu468d8qw2ted2";
const BOB = "dpyc1f6e674hggywh5emx70390eew8zx3g7qrqlxc9dw5mn2l0ekyp2qsaky8jg";
const REWARD = 50 * 10 ** 8;
const here = import.meta.dirname;
const started = [];

after(() => {
  for (const process of started) process.kill();
});

function start(command, ...args) {
  const process = spawn(command, args, { cwd: here, stdio: ["ignore", "pipe", "inherit"] });
  started.push(process);
  return process;
}

/** `pychain sim serve` prints one JSON document when it is ready. */
async function serve() {
  let text = "";
  for await (const chunk of start("pychain", "sim", "serve", "-n", "2", "--seed", "7", "--json").stdout) {
    text += chunk;
    if (text.trimEnd().endsWith("}")) return JSON.parse(text);
  }
}

async function post(url, login, document) {
  const headers = { authorization: `Basic ${btoa(login)}`, "content-type": "application/json" };
  const response = await fetch(url, { method: "POST", headers, body: JSON.stringify(document) });
  assert.equal(response.status, 200);
  return response.json();
}

test("deposit is credited after three confirmations, and reverted by a reorganisation", async () => {
  const { control, login, nodes } = await serve();
  const call = (node, method, ...params) => post(`${nodes[node]}/rpc`, login, { id: 1, method, params });
  const state = join(mkdtempSync(join(tmpdir(), "exchange-")), "state.json");
  const exchange = start("python3", "exchange.py", nodes[1], login, state, `alice=${ALICE}`);
  const credits = createInterface(exchange.stdout)[Symbol.asyncIterator]();
  const credit = async () => JSON.parse((await credits.next()).value).alice;

  assert.equal(await credit(), 0);
  await post(`${control}/partition`, login, { groups: [[0], [1]] });
  await call(1, "generatetoaddress", 1, ALICE);
  await call(1, "generatetoaddress", 2, BOB);
  assert.equal(await credit(), REWARD);

  await call(0, "generatetoaddress", 4, BOB); // a longer branch, on which Alice was paid nothing
  await post(`${control}/heal`, login, {});
  await post(`${control}/until`, login, { height: 4 });
  assert.equal(await credit(), 0);
});
