// Calls through npm's rpc-bitcoin, which gives all parameters by name.

const { RPCClient } = require("rpc-bitcoin");

const [host, port, user, pass, address, transfer] = process.argv.slice(2);
const tell = (area, method, params, outcome) => console.log(JSON.stringify({ area, method, params, ...outcome }));
const node = new RPCClient({ url: `http://${host}`, port: Number(port), user, pass });

async function call(area, method, params) {
  try {
    const result = await node[method](params);
    tell(area, method, params ?? [], { result });
    return result;
  } catch (error) {
    tell(area, method, params ?? [], { error: error.code });
    return null;
  }
}

async function main() {
  await call("mining", "generatetoaddress", { nblocks: 2, address });
  const txid = await call("transactions", "sendrawtransaction", { hexstring: transfer });
  await call("mining", "getblocktemplate", { template_request: { rules: ["segwit"] } });
  await call("mining", "getnetworkhashps", { nblocks: -1 });
  await call("mining", "getmininginfo");
  await call("transactions", "getmempoolentry", { txid });
  await call("transactions", "getmempoolancestors", { txid });
  await call("transactions", "getrawmempool", { verbose: true });
  const blockhash = await call("blocks", "getbestblockhash");
  await call("blocks", "getblock", { blockhash, verbosity: 2 });
  await call("blocks", "getblockheader", { blockhash });
  await call("blocks", "getblockstats", { hash_or_height: 1 });
  await call("blocks", "getchaintxstats", { nblocks: 1 });
  await call("blocks", "preciousblock", { blockhash });
  await call("blocks", "verifychain");
  for (const method of ["getblockcount", "getchaintips", "getblockchaininfo", "getdifficulty"])
    await call("blocks", method);
  for (const method of ["getnetworkinfo", "getconnectioncount", "getnodeaddresses", "ping"])
    await call("network", method);
  await call("network", "addnode", { node: "127.0.0.1:1", command: "add" });
  await call("network", "getaddednodeinfo");
  await call("network", "addnode", { node: "127.0.0.1:1", command: "remove" });
  await call("errors", "getblock", { blockhash: "00".repeat(32) });
  await call("errors", "gettxoutsetinfo");
  const batch = await node.batch([1, 2].map((height) => ({ id: height, method: "getblockhash", params: { height } })));
  tell("batch", "getblockhash", [2], { result: batch[1].result });
  const stranger = new RPCClient({ url: `http://${host}`, port: Number(port), user, pass: "wrong" });
  await stranger.getblockcount().catch((error) => tell("access", "getblockcount", [], { refused: String(error) }));
}

main();
