// Package nodes holds the connections to all nodes. A program uses one node until it fails, and then the next.
package nodes

import (
	"context"
	"log"
	"math/rand/v2"
	"os"
	"strings"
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

// Nodes chooses the node for the next call.
type Nodes struct {
	clients []pb.MessagingServiceClient
	current int
	pause   time.Duration
	resumed time.Time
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

// Current returns the client of the node in use.
func (n *Nodes) Current() pb.MessagingServiceClient {
	return n.clients[n.current]
}

// FailOver changes to the next node. It returns false for an error that every node would return.
func (n *Nodes) FailOver(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated:
		return false
	}
	log.Print(err)
	n.current = (n.current + 1) % len(n.clients)
	// The pause doubles while calls fail in a row, and is at least the delay that an overloaded node asks for.
	// The jitter keeps its clients from returning together.
	if n.pause = min(2*n.pause, 2*time.Second); time.Since(n.resumed) > 3*time.Second {
		n.pause = 100 * time.Millisecond
	}
	pause := n.pause
	for _, detail := range status.Convert(err).Details() {
		if retry, ok := detail.(*errdetails.RetryInfo); ok {
			pause = max(pause, retry.GetRetryDelay().AsDuration())
		}
	}
	time.Sleep(pause + rand.N(pause/2))
	n.resumed = time.Now()
	return true
}
