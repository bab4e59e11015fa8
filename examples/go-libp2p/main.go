// Join a pychain network with go-libp2p: print its new blocks, and submit a transaction.
//
//	go run . ADDRESS [TRANSACTION]
//
// ADDRESS is the multiaddress that a node prints when it starts. TRANSACTION is a signed transaction in hex. The
// program prints a line for each new block, until you press Ctrl-C:
//
//	block 0000003f... with 2 kB
package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p"
	pubsub "github.com/libp2p/go-libp2p-pubsub"
	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/peer"
)

const headerBytes = 80

func sha256d(data []byte) []byte {
	once := sha256.Sum256(data)
	twice := sha256.Sum256(once[:])
	return twice[:]
}

func watch(address string, transaction []byte) error {
	ctx := context.Background()
	host, err := libp2p.New(libp2p.NoListenAddrs)
	if err != nil {
		return err
	}
	// All peers must use the same message id function and the same signature policy. The policy is StrictSign, the
	// default.
	gossip, err := pubsub.NewGossipSub(ctx, host, pubsub.WithMessageIdFn(func(message *pb.Message) string {
		return string(sha256d(message.GetData()))
	}))
	if err != nil {
		return err
	}
	node, err := peer.AddrInfoFromString(address)
	if err != nil {
		return err
	}
	if err := host.Connect(ctx, *node); err != nil {
		return err
	}
	// A node reports its network in identify, as the protocol version /pychain/<genesis>. That is the prefix of the
	// topics.
	version, err := host.Peerstore().Get(node.ID, "ProtocolVersion")
	if err != nil {
		return err
	}
	network := version.(string)
	fmt.Println("joined", network)

	blocks, err := gossip.Join(network + "/blocks")
	if err != nil {
		return err
	}
	subscription, err := blocks.Subscribe()
	if err != nil {
		return err
	}
	if transaction != nil {
		transactions, err := gossip.Join(network + "/txs")
		if err != nil {
			return err
		}
		for len(transactions.ListPeers()) == 0 {
			time.Sleep(100 * time.Millisecond)
		}
		if err := transactions.Publish(ctx, transaction); err != nil {
			return err
		}
		fmt.Println("submitted the transaction")
	}
	for {
		message, err := subscription.Next(ctx)
		if err != nil {
			return err
		}
		hash := sha256d(message.Data[:headerBytes])
		slices.Reverse(hash)
		fmt.Printf("block %x with %d kB\n", hash, (len(message.Data)+999)/1000)
	}
}

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: go run . ADDRESS [TRANSACTION]")
	}
	var transaction []byte
	if len(os.Args) > 2 {
		var err error
		if transaction, err = hex.DecodeString(os.Args[2]); err != nil {
			log.Fatal(err)
		}
	}
	log.Fatal(watch(os.Args[1], transaction))
}
