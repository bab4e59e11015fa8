// A js-libp2p peer that reads one command per line from standard input, and prints one event per line (README.md).

import { hash } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { noise } from "@chainsafe/libp2p-noise";
import { circuitRelayServer, circuitRelayTransport } from "@libp2p/circuit-relay-v2";
import { generateKeyPairFromSeed } from "@libp2p/crypto/keys";
import { gossipsub } from "@libp2p/gossipsub";
import { createTopicScoreParams } from "@libp2p/gossipsub/score";
import { identify, identifyPush } from "@libp2p/identify";
import { kadDHT, passthroughMapper } from "@libp2p/kad-dht";
import { mdns } from "@libp2p/mdns";
import { peerIdFromString } from "@libp2p/peer-id";
import { ping } from "@libp2p/ping";
import { tcp } from "@libp2p/tcp";
import { yamux } from "@libp2p/yamux";
import { multiaddr } from "@multiformats/multiaddr";
import { createLibp2p } from "libp2p";
import { CID } from "multiformats/cid";
import { decode } from "multiformats/hashes/digest";

const ECHO = "/echo/1.0.0";
const RAW = 0x55;
const TOPIC_WEIGHTS = createTopicScoreParams({
  topicWeight: 1,
  timeInMeshWeight: 0,
  firstMessageDeliveriesWeight: 0,
  meshMessageDeliveriesWeight: 0,
  meshFailurePenaltyWeight: 0,
  invalidMessageDeliveriesWeight: -50,
  invalidMessageDeliveriesDecay: 0.999,
});

function report(...words) {
  console.log(words.join(" "));
}

async function send(stream, data) {
  for (let start = 0; start < data.length; start += 16384) {
    if (!stream.send(data.subarray(start, start + 16384))) {
      await stream.onDrain();
    }
  }
}

async function echo(stream) {
  for await (const chunk of stream) {
    await send(stream, chunk.subarray());
  }
  await stream.close();
}

function sha256(data) {
  return hash("sha256", data, "buffer");
}

function cid(hex) {
  return CID.createV1(RAW, decode(Uint8Array.fromHex(hex)));
}

async function read(stream, size) {
  const came = [];
  let length = 0;
  for await (const chunk of stream) {
    came.push(chunk.subarray());
    length += chunk.byteLength;
    if (length >= size) break;
  }
  return Buffer.concat(came);
}

const relays = process.argv.filter((word) => word.startsWith("via=")).map((word) => `${word.slice(4)}/p2p-circuit`);
const place = process.argv.find((word) => word.startsWith("listen="))?.slice(7);
const dht = kadDHT({ protocol: "/pychain/kad/1.0.0", clientMode: false, peerInfoMapper: passthroughMapper });
const fixedKey = await generateKeyPairFromSeed("Ed25519", new Uint8Array(32).fill(7));
const node = await createLibp2p({
  privateKey: process.argv.includes("fixed-key") ? fixedKey : undefined,
  addresses: { listen: [place ?? "/ip4/127.0.0.1/tcp/0", ...relays], announce: place == null ? [] : [place] },
  transports: [tcp(), circuitRelayTransport()],
  connectionEncrypters: [noise()],
  streamMuxers: [yamux()],
  peerDiscovery: process.argv.includes("mdns") ? [mdns()] : [],
  connectionGater: { denyDialMultiaddr: () => false },
  services: {
    identify: identify(),
    identifyPush: identifyPush(),
    // The DHT pings a new peer only once. With one stream, a keep-alive ping can make it ignore that peer for good.
    ping: ping({ maxOutboundStreams: 2 }),
    ...(process.argv.includes("relay") ? { relay: circuitRelayServer() } : {}),
    ...(process.argv.includes("no-dht") ? {} : { dht }),
    pubsub: gossipsub({
      allowPublishToZeroTopicPeers: true,
      emitSelf: false,
      msgIdFn: ({ data }) => sha256(sha256(data)),
      scoreParams: { behaviourPenaltyDecay: 0.999 },
    }),
  },
});
await node.handle(ECHO, echo);
node.addEventListener("peer:identify", ({ detail }) => report("identified", detail.agentVersion));
node.addEventListener("peer:discovery", ({ detail }) => report("met", detail.id));
node.services.pubsub.addEventListener("message", ({ detail }) => {
  report("message", detail.topic, detail.from ?? "-", detail.data.toHex());
});

// Whether a ping failed only because the stack used the peer at the same moment, as it does with each new peer.
function isCollision(error) {
  // The stack limits the number of concurrent pings.
  if (error.message.startsWith("Too many outbound")) return true;
  // It dials a relayed peer anew for each stream, and closes the duplicate connection. Whoever shared that dial fails.
  return error.name === "ConnectionClosedError" && connection.limits != null && connection.status === "open";
}

let connection, peer;
const commands = {
  async dial(address) {
    connection = await node.dial(multiaddr(address));
    peer = connection.remotePeer;
    report("dialled", peer);
  },
  async again(address) {
    connection = await node.dial(multiaddr(address), { force: true });
    report("dialled", connection.remotePeer);
  },
  async ping() {
    for (let done = false; !done;) {
      try {
        await node.services.ping.ping(peer);
        done = true;
      } catch (error) {
        if (!isCollision(error)) throw error;
        await sleep(10);
      }
    }
    report("pong");
  },
  async connections() {
    report("connections", node.getConnections(peer).length);
  },
  async score() {
    node.services.pubsub.score.scoreCache.clear();
    report("score", node.services.pubsub.getScore(peer.toString()));
  },
  async direct() {
    const findDirect = () => node.getConnections(peer).find(({ limits }) => limits == null);
    let found = findDirect();
    while (found == null) {
      await sleep(10);
      found = findDirect();
    }
    report("direct", found.remoteAddr);
  },
  async echo(size) {
    const stream = await node.dialProtocol(peer, ECHO);
    const data = Buffer.alloc(Number(size), 7);
    const [, came] = await Promise.all([send(stream, data).then(() => stream.close()), read(stream, Infinity)]);
    report("echoed", came.equals(data) ? came.length : "something else");
  },
  async exchange(protocol, hex, size) {
    const stream = await node.dialProtocol(peer, protocol);
    await send(stream, Uint8Array.fromHex(hex));
    report("exchanged", (await read(stream, Number(size))).toHex());
  },
  async subscribe(topic) {
    node.services.pubsub.score.params.topics[topic] = TOPIC_WEIGHTS;
    node.services.pubsub.subscribe(topic);
    report("subscribed", topic);
  },
  async publish(topic, hex) {
    const { recipients } = await node.services.pubsub.publish(topic, Uint8Array.fromHex(hex));
    report("published", recipients.length);
  },
  async find(id) {
    const { multiaddrs } = await node.peerRouting.findPeer(peerIdFromString(id));
    report("found", ...multiaddrs);
  },
  async provide(hex) {
    await node.contentRouting.provide(cid(hex));
    report("provided", hex);
  },
  async providers(hex) {
    const found = await Array.fromAsync(node.contentRouting.findProviders(cid(hex)), ({ id }) => id);
    report("providers", ...found);
  },
};

report("ready", node.getMultiaddrs()[0]);
for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...words] = line.split(" ");
  commands[name](...words).catch((error) => report("failed", name, error.message.replaceAll("\n", " ")));
}
process.exit(0);
