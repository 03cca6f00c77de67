// Package nodes holds the connections to all nodes. A program uses one node until it fails, and then the next.
package nodes

import (
	"context"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	pb "example.com/fruit/ottla/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Nodes chooses the node for the next call. Many goroutines may share it.
type Nodes struct {
	clients []pb.MessagingServiceClient
	mutex   sync.Mutex // guards the next three fields
	turn    int        // the number of changes so far
	pause   time.Duration
	resumed time.Time
}

// Node is the client of one node. If a call fails, pass it to FailOver.
type Node struct {
	pb.MessagingServiceClient
	turn int
}

// Connect takes addresses that are separated by commas. On a secure cluster, set CA_FILE and AUTHORIZATION.
// The returned context carries the login.
func Connect(ctx context.Context, addresses string) (context.Context, *Nodes) {
	transport := insecure.NewCredentials()
	if caFile := os.Getenv("CA_FILE"); caFile != "" {
		var err error
		if transport, err = credentials.NewClientTLSFromFile(caFile, ""); err != nil {
			log.Fatal(err)
		}
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", os.Getenv("AUTHORIZATION"))
	}
	nodes := &Nodes{}
	for address := range strings.SplitSeq(addresses, ",") {
		conn, err := grpc.NewClient(address,
			grpc.WithTransportCredentials(transport),
			grpc.WithNoProxy(), // remove this to use https_proxy
			// For a name that resolves to several nodes.
			grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}))
		if err != nil {
			log.Fatal(err)
		}
		nodes.clients = append(nodes.clients, pb.NewMessagingServiceClient(conn))
	}
	return ctx, nodes
}

// Current returns the node in use.
func (n *Nodes) Current() Node {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return Node{n.clients[n.turn%len(n.clients)], n.turn}
}

// FailOver changes from a node whose call has failed to the next one, and pauses.
// It returns false for an error that every node would return.
func (n *Nodes) FailOver(failed Node, err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated:
		return false
	}
	log.Print(err)
	var askedFor time.Duration
	for _, detail := range status.Convert(err).Details() {
		if retry, ok := detail.(*errdetails.RetryInfo); ok {
			askedFor = retry.GetRetryDelay().AsDuration()
		}
	}
	time.Sleep(n.leave(failed, askedFor))
	return true
}

// leave returns how long to pause. Calls that fail together change the node once: each further change would skip a
// node that works.
func (n *Nodes) leave(failed Node, askedFor time.Duration) time.Duration {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if failed.turn == n.turn {
		n.turn++
		// The pause doubles while calls fail in a row.
		if n.pause = min(2*n.pause, 2*time.Second); time.Since(n.resumed) > 3*time.Second {
			n.pause = 100 * time.Millisecond
		}
	}
	// It is at least the delay that an overloaded node asks for. The jitter keeps its clients from returning together.
	pause := max(n.pause, askedFor)
	pause += rand.N(pause / 2)
	n.resumed = time.Now().Add(pause)
	return pause
}
