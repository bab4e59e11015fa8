// A js-libp2p guest for a web page. `join(address)` dials a node by WebSocket, and `blocks` collects its messages in
// hex.

import { noise } from "@chainsafe/libp2p-noise";
import { gossipsub } from "@libp2p/gossipsub";
import { identify } from "@libp2p/identify";
import { webSockets } from "@libp2p/websockets";
import { yamux } from "@libp2p/yamux";
import { multiaddr } from "@multiformats/multiaddr";
import { createLibp2p } from "libp2p";

const sha256 = async (data) => new Uint8Array(await crypto.subtle.digest("SHA-256", data));

globalThis.blocks = [];

// Returns the addresses that the node advertises in identify.
globalThis.join = async (address) => {
  const node = await createLibp2p({
    transports: [webSockets()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    connectionGater: { denyDialMultiaddr: () => false }, // by default no private addresses are dialled
    services: { identify: identify(), pubsub: gossipsub({ msgIdFn: async ({ data }) => sha256(await sha256(data)) }) },
  });
  const identified = new Promise((resolve) => node.addEventListener("peer:identify", resolve, { once: true }));
  await node.dial(multiaddr(address));
  const { protocolVersion, listenAddrs } = (await identified).detail;
  node.services.pubsub.addEventListener("message", ({ detail }) => globalThis.blocks.push(detail.data.toHex()));
  node.services.pubsub.subscribe(`${protocolVersion}/blocks`);
  return listenAddrs.map(String);
};
