// Package cache keeps the latest value of each key of a topic.
package cache

import (
	"context"
	"log"
	"math/rand/v2"
	"sync"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The node responds every second, so three seconds of silence mean that it hangs.
const maxSilence = 3 * time.Second

// Cache holds the values of a topic up to a cursor.
type Cache struct {
	Changed *sync.Cond // hold its lock while you use the next three fields
	Values  map[string][]byte
	Cursor  string
	Ready   bool
	backoff time.Duration
}

// Start returns a cache that a goroutine keeps up to date. A permanent error ends the program.
func Start(addresses, topic string) *Cache {
	c := &Cache{Changed: sync.NewCond(&sync.Mutex{})}
	c.clear()
	go c.keepUpToDate(addresses, topic)
	return c
}

// Get waits until the cache is ready, and returns a key's value, or nil, together with the cursor.
func (c *Cache) Get(key string) ([]byte, string) {
	c.Changed.L.Lock()
	defer c.Changed.L.Unlock()
	for !c.Ready {
		c.Changed.Wait()
	}
	return c.Values[key], c.Cursor
}

func (c *Cache) clear() {
	c.Changed.L.Lock()
	defer c.Changed.L.Unlock()
	c.Values, c.Cursor, c.Ready = map[string][]byte{}, "", false
}

func (c *Cache) keepUpToDate(addresses, topic string) {
	ctx, cluster := nodes.Connect(context.Background(), addresses)
	for {
		node := cluster.Current()
		err := c.follow(ctx, node, topic)
		if code := status.Code(err); code == codes.OutOfRange {
			log.Print("rebuilding: ", err)
			c.clear()
		} else if code == codes.ResourceExhausted || code == codes.DataLoss || !cluster.FailOver(node, err) {
			log.Fatal(err)
		}
		// A growing, random pause keeps many instances from starting together again and again.
		time.Sleep(rand.N(c.backoff + 1))
		c.backoff = min(2*c.backoff+500*time.Millisecond, 5*time.Second)
	}
}

// follow applies the responses of one call, and returns why the call has ended.
func (c *Cache) follow(ctx context.Context, client pb.MessagingServiceClient, topic string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(maxSilence, cancel)
	defer watchdog.Stop()
	stream, err := client.Read(ctx, &pb.ReadRequest{Topic: topic, Cursor: c.Cursor, KeepaliveMs: 1000})
	if err != nil {
		return err
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		watchdog.Stop() // processing may take any time
		c.apply(response)
		c.backoff = 0
		watchdog.Reset(maxSilence)
	}
}

func (c *Cache) apply(response *pb.ReadResponse) {
	c.Changed.L.Lock()
	defer c.Changed.L.Unlock()
	for _, item := range response.Records {
		if item.Record.Value != nil {
			c.Values[string(item.Record.Key)] = item.Record.Value
		} else {
			delete(c.Values, string(item.Record.Key)) // a tombstone
		}
	}
	c.Cursor = response.Cursor
	if response.CaughtUp {
		c.Ready = true
	}
	if c.Ready && (len(response.Records) > 0 || response.CaughtUp) {
		c.Changed.Broadcast()
	}
}
