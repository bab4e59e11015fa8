// A go-libp2p peer that reads one command per line from standard input, and prints one event per line (README.md).
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	pubsub "github.com/libp2p/go-libp2p-pubsub"
	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/discovery/mdns"
	"github.com/libp2p/go-libp2p/p2p/muxer/yamux"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/libp2p/go-libp2p/p2p/security/noise"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
)

const echoProtocol = "/echo/1.0.0"

type program struct {
	context context.Context
	host    host.Host
	pubsub  *pubsub.PubSub
	dht     *dht.IpfsDHT
	topics  map[string]*pubsub.Topic
	scores  chan map[peer.ID]float64
	peer    peer.ID
}

func report(words ...any) {
	fmt.Println(words...)
}

func echo(stream network.Stream) {
	io.Copy(stream, stream)
	stream.Close()
}

func messageID(message *pb.Message) string {
	once := sha256.Sum256(message.Data)
	twice := sha256.Sum256(once[:])
	return string(twice[:])
}

// newGossip starts gossipsub with scoring. Whoever waits on scores receives their next snapshot.
func newGossip(ctx context.Context, node host.Host, scores chan map[peer.ID]float64) (*pubsub.PubSub, error) {
	weights := &pubsub.PeerScoreParams{
		Topics:                 map[string]*pubsub.TopicScoreParams{},
		AppSpecificScore:       func(peer.ID) float64 { return 0 },
		BehaviourPenaltyWeight: -10,
		BehaviourPenaltyDecay:  0.999,
		DecayInterval:          time.Second,
		DecayToZero:            0.01,
		RetainScore:            time.Hour,
	}
	thresholds := &pubsub.PeerScoreThresholds{GossipThreshold: -10, PublishThreshold: -50, GraylistThreshold: -80}
	inspect := func(snapshot map[peer.ID]float64) {
		select {
		case scores <- snapshot:
		default:
		}
	}
	return pubsub.NewGossipSub(ctx, node,
		pubsub.WithMessageIdFn(messageID),
		pubsub.WithPeerScore(weights, thresholds),
		pubsub.WithPeerScoreInspect(inspect, 100*time.Millisecond),
	)
}

func (p *program) topic(name string) (*pubsub.Topic, error) {
	if topic, joined := p.topics[name]; joined {
		return topic, nil
	}
	topic, err := p.pubsub.Join(name)
	if err != nil {
		return nil, err
	}
	p.topics[name] = topic
	return topic, topic.SetScoreParams(&pubsub.TopicScoreParams{
		TopicWeight:                    1,
		TimeInMeshQuantum:              time.Second,
		InvalidMessageDeliveriesWeight: -50,
		InvalidMessageDeliveriesDecay:  0.999,
	})
}

func (p *program) execute(name string, words []string) error {
	switch name {
	case "dial", "again":
		if name == "again" {
			p.host.Network().ClosePeer(p.peer)
		}
		info, err := peer.AddrInfoFromString(words[0])
		if err != nil {
			return err
		}
		if err := p.host.Connect(p.context, *info); err != nil {
			return err
		}
		p.peer = info.ID
		report("dialled", p.peer)
	case "ping":
		if result := <-ping.Ping(network.WithAllowLimitedConn(p.context, "ping"), p.host, p.peer); result.Error != nil {
			return result.Error
		}
		report("pong")
	case "connections":
		report("connections", len(p.host.Network().ConnsToPeer(p.peer)))
	case "score":
		report("score", (<-p.scores)[p.peer])
	case "direct":
		p.direct()
	case "echo":
		return p.echo(words[0])
	case "exchange":
		return p.exchange(words[0], words[1], words[2])
	case "subscribe":
		return p.subscribe(words[0])
	case "publish":
		topic, err := p.topic(words[0])
		if err != nil {
			return err
		}
		data, err := hex.DecodeString(words[1])
		if err != nil {
			return err
		}
		if err := topic.Publish(p.context, data); err != nil {
			return err
		}
		report("published", len(topic.ListPeers()))
	case "find":
		id, err := peer.Decode(words[0])
		if err != nil {
			return err
		}
		for p.dht.RoutingTable().Size() == 0 { // a new peer enters the routing table only after a probe
			time.Sleep(10 * time.Millisecond)
		}
		found, err := p.dht.FindPeer(p.context, id)
		if err != nil {
			return err
		}
		report("found", strings.Trim(fmt.Sprint(found.Addrs), "[]"))
	case "provide":
		key, err := provided(words[0])
		if err != nil {
			return err
		}
		if err := p.dht.Provide(p.context, key, true); err != nil {
			return err
		}
		report("provided", words[0])
	case "crowd":
		key, err := hex.DecodeString(words[0])
		if err != nil {
			return err
		}
		size, err := strconv.Atoi(words[1])
		for range size {
			_, public, err := crypto.GenerateEd25519Key(rand.Reader)
			if err != nil {
				return err
			}
			id, err := peer.IDFromPublicKey(public)
			if err != nil {
				return err
			}
			provider := peer.AddrInfo{ID: id, Addrs: p.host.Addrs()}
			if err := p.dht.ProviderStore().AddProvider(p.context, key, provider); err != nil {
				return err
			}
		}
		report("crowd", size)
		return err
	case "providers":
		key, err := provided(words[0])
		if err != nil {
			return err
		}
		found, err := p.dht.FindProviders(p.context, key)
		if err != nil {
			return err
		}
		ids := []any{"providers"}
		for _, provider := range found {
			ids = append(ids, provider.ID)
		}
		report(ids...)
	}
	return nil
}

// direct waits for a connection that does not use a relay.
func (p *program) direct() {
	for {
		for _, connection := range p.host.Network().ConnsToPeer(p.peer) {
			if !connection.Stat().Limited {
				report("direct", connection.RemoteMultiaddr())
				return
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// reserve asks a relay to accept connections for this program.
func (p *program) reserve(address string) error {
	info, err := peer.AddrInfoFromString(address)
	if err != nil {
		return err
	}
	if err := p.host.Connect(p.context, *info); err != nil {
		return err
	}
	_, err = client.Reserve(p.context, p.host, *info)
	return err
}

func provided(multihash string) (cid.Cid, error) {
	key, err := hex.DecodeString(multihash)
	return cid.NewCidV1(cid.Raw, key), err
}

func (p *program) echo(size string) error {
	stream, err := p.host.NewStream(p.context, p.peer, echoProtocol)
	if err != nil {
		return err
	}
	length, err := strconv.Atoi(size)
	if err != nil {
		return err
	}
	data := bytes.Repeat([]byte{7}, length)
	go func() {
		stream.Write(data)
		stream.CloseWrite()
	}()
	came, err := io.ReadAll(stream)
	if err != nil {
		return err
	}
	if !bytes.Equal(came, data) {
		return fmt.Errorf("something else came back")
	}
	report("echoed", len(came))
	return nil
}

func (p *program) exchange(name, sent, size string) error {
	stream, err := p.host.NewStream(p.context, p.peer, protocol.ID(name))
	if err != nil {
		return err
	}
	data, err := hex.DecodeString(sent)
	if err != nil {
		return err
	}
	if _, err := stream.Write(data); err != nil {
		return err
	}
	length, err := strconv.Atoi(size)
	if err != nil {
		return err
	}
	answer := make([]byte, length)
	if _, err := io.ReadFull(stream, answer); err != nil {
		return err
	}
	report("exchanged", hex.EncodeToString(answer))
	return nil
}

func (p *program) subscribe(name string) error {
	topic, err := p.topic(name)
	if err != nil {
		return err
	}
	subscription, err := topic.Subscribe()
	if err != nil {
		return err
	}
	report("subscribed", name)
	go func() {
		for {
			message, err := subscription.Next(p.context)
			if err != nil {
				return
			}
			if message.ReceivedFrom != p.host.ID() {
				report("message", name, message.GetFrom(), hex.EncodeToString(message.Data))
			}
		}
	}()
	return nil
}

// HandlePeerFound reports a peer that was found on the local network.
func (p *program) HandlePeerFound(found peer.AddrInfo) {
	report("met", found.ID)
}

// argument returns the rest of the command-line argument that starts with prefix.
func argument(prefix, fallback string) string {
	for _, word := range os.Args[1:] {
		if rest, found := strings.CutPrefix(word, prefix); found {
			return rest
		}
	}
	return fallback
}

func run() error {
	ctx := context.Background()
	listen := argument("listen=", "/ip4/127.0.0.1/tcp/0")
	options := []libp2p.Option{
		libp2p.ListenAddrStrings(listen),
		libp2p.Transport(tcp.NewTCPTransport),
		libp2p.Security(noise.ID, noise.New),
		libp2p.Muxer(yamux.ID, yamux.DefaultTransport),
		libp2p.EnableRelay(),
	}
	if slices.Contains(os.Args, "fixed-key") {
		key, _, err := crypto.GenerateEd25519Key(bytes.NewReader(bytes.Repeat([]byte{7}, 32)))
		if err != nil {
			return err
		}
		options = append(options, libp2p.Identity(key))
	}
	if slices.Contains(os.Args, "public") {
		options = append(options, libp2p.ForceReachabilityPublic(), libp2p.EnableNATService())
	}
	if slices.Contains(os.Args, "autonat2") {
		options = append(options, libp2p.EnableAutoNATv2())
	}
	if slices.Contains(os.Args, "punch") {
		options = append(options, libp2p.ForceReachabilityPrivate(), libp2p.EnableHolePunching())
	}
	node, err := libp2p.New(options...)
	if err != nil {
		return err
	}
	node.SetStreamHandler(echoProtocol, echo)
	scores := make(chan map[peer.ID]float64)
	gossip, err := newGossip(ctx, node, scores)
	if err != nil {
		return err
	}
	known, err := node.EventBus().Subscribe(new(event.EvtPeerIdentificationCompleted))
	if err != nil {
		return err
	}
	go func() {
		for each := range known.Out() {
			report("identified", each.(event.EvtPeerIdentificationCompleted).AgentVersion)
		}
	}()
	p := &program{context: ctx, host: node, pubsub: gossip, topics: map[string]*pubsub.Topic{}, scores: scores}
	if !slices.Contains(os.Args, "no-dht") {
		if p.dht, err = dht.New(node, dht.Mode(dht.ModeServer), dht.ProtocolPrefix("/pychain")); err != nil {
			return err
		}
	}
	if slices.Contains(os.Args, "relay") {
		if _, err := relay.New(node); err != nil {
			return err
		}
	}
	if address := argument("via=", ""); address != "" {
		if err := p.reserve(address); err != nil {
			return err
		}
	}
	report("ready", fmt.Sprintf("%s/p2p/%s", node.Addrs()[0], node.ID()))
	if slices.Contains(os.Args, "mdns") {
		if err := mdns.NewMdnsService(node, "", p).Start(); err != nil {
			return err
		}
	}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		if err := p.execute(words[0], words[1:]); err != nil {
			report("failed", words[0], strings.ReplaceAll(err.Error(), "\n", " "))
		}
	}
	return nil
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
