// Join a pychain network with js-libp2p: print its new blocks, and submit a transaction. It needs Node.js 26.
//
//   npm install
//   node watch.js ADDRESS [TRANSACTION]
//
// ADDRESS is the multiaddress that a node prints when it starts. TRANSACTION is a signed transaction in hex. The
// program prints a line for each new block, until you press Ctrl-C:
//
//   block 0000003f... with 2 kB

import { hash } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { noise } from "@chainsafe/libp2p-noise";
import { gossipsub } from "@libp2p/gossipsub";
import { identify } from "@libp2p/identify";
import { tcp } from "@libp2p/tcp";
import { yamux } from "@libp2p/yamux";
import { multiaddr } from "@multiformats/multiaddr";
import { createLibp2p } from "libp2p";

const HEADER_BYTES = 80;

function sha256d(data) {
  return hash("sha256", hash("sha256", data, "buffer"), "buffer");
}

const [address, transaction] = process.argv.slice(2);

// All peers must use the same message id function and the same signature policy. The policy is StrictSign, the default.
const node = await createLibp2p({
  transports: [tcp()],
  connectionEncrypters: [noise()],
  streamMuxers: [yamux()],
  connectionGater: { denyDialMultiaddr: () => false }, // by default no private addresses are dialled
  services: { identify: identify(), pubsub: gossipsub({ msgIdFn: ({ data }) => sha256d(data) }) },
});
const { pubsub } = node.services;

// A node reports its network in identify, as the protocol version /pychain/<genesis>. That is the prefix of the topics.
const identified = new Promise((resolve) => node.addEventListener("peer:identify", resolve, { once: true }));
await node.dial(multiaddr(address));
const network = (await identified).detail.protocolVersion;
console.log(`joined ${network}`);

pubsub.addEventListener("message", ({ detail: { topic, data } }) => {
  if (topic === `${network}/blocks`) {
    const blockHash = sha256d(data.subarray(0, HEADER_BYTES)).reverse().toHex();
    console.log(`block ${blockHash} with ${Math.ceil(data.length / 1000)} kB`);
  }
});
pubsub.subscribe(`${network}/blocks`);

if (transaction !== undefined) {
  const topic = `${network}/txs`;
  while (pubsub.getSubscribers(topic).length === 0) {
    await sleep(100);
  }
  await pubsub.publish(topic, Uint8Array.fromHex(transaction));
  console.log("submitted the transaction");
}
