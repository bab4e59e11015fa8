// Calls through npm's bitcoin-core, by position, by name and in a batch.

const Client = require("bitcoin-core");

const [host, port, username, password, address, transfer] = process.argv.slice(2);
const tell = (area, method, params, outcome) => console.log(JSON.stringify({ area, method, params, ...outcome }));
const node = new Client({ host: `http://${host}:${port}`, username, password, version: "0.20.0" });

async function call(area, method, ...params) {
  try {
    const result = await node.command(method, ...params);
    tell(area, method, params, { result });
    return result;
  } catch (error) {
    tell(area, method, params, { error: error.code });
    return null;
  }
}

async function main() {
  await call("mining", "generatetoaddress", 2, address);
  const txid = await call("transactions", "sendrawtransaction", transfer);
  await call("mining", "getblocktemplate", { template_request: { rules: ["segwit"] } }); // an object is the names
  await call("mining", "getmininginfo");
  await call("transactions", "getrawtransaction", txid, true);
  await call("transactions", "getrawmempool");
  await call("transactions", "getmempoolinfo");
  const tip = await node.getBestBlockHash();
  tell("blocks", "getbestblockhash", [], { result: tip });
  const named = await node.getBlock({ blockhash: tip, verbosity: 2 });
  tell("blocks", "getblock", [tip, 2], { result: named });
  tell("blocks", "getblockcount", [], { result: await node.getBlockCount() });
  tell("blocks", "getblockchaininfo", [], { result: await node.getBlockchainInfo() });
  await call("blocks", "getblockheader", tip, false);
  await call("blocks", "getchaintxstats");
  await call("network", "getnetworkinfo");
  await call("network", "getpeerinfo");
  await call("network", "getnettotals");
  await call("network", "setban", "192.0.2.0/24", "add", 60);
  await call("network", "listbanned");
  await call("network", "clearbanned");
  await call("errors", "getblock", "00".repeat(32));
  await call("errors", "getblockhash", 1e9);
  const batch = await node.command([
    { method: "getblockhash", parameters: [1] },
    { method: "getblockhash", parameters: [1e9] },
  ]);
  tell("batch", "getblockhash", [1], { result: batch[0] });
  tell("batch", "getblockhash", [1e9], { error: batch[1].code });
  const stranger = new Client({ host: `http://${host}:${port}`, username, password: "wrong" });
  await stranger.getBlockCount().catch((error) => tell("access", "getblockcount", [], { refused: String(error) }));
}

main();
