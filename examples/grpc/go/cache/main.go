// Keeps the latest value of each key, and prints all after a change. Arguments: ADDRESSES TOPIC DELETE_RETENTION_MS.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The node responds every second, so three seconds of silence mean that it hangs.
const maxSilence = 3 * time.Second

var errBehind = errors.New("more than delete.retention.ms behind")

// cache holds the values of a topic up to a cursor.
type cache struct {
	values  map[string][]byte
	cursor  string
	ready   bool
	backoff time.Duration
	synced  time.Time // the cache has no key that was deleted before this time
}

func newCache() *cache {
	return &cache{values: map[string][]byte{}, synced: time.Now()}
}

// follow applies the responses of one call, and returns why the call has ended.
func (c *cache) follow(ctx context.Context, client pb.MessagingServiceClient, topic string, retention time.Duration) error {
	began := time.Now()
	// Only CaughtUp proves that the cache is not behind, and it comes once in each call.
	ctx, cancel := context.WithTimeout(ctx, retention/2)
	defer cancel()
	watchdog := time.AfterFunc(maxSilence, cancel)
	defer watchdog.Stop()
	stream, err := client.Read(ctx, &pb.ReadRequest{Topic: topic, Cursor: c.cursor, KeepaliveMs: 1000})
	if err != nil {
		return err
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		watchdog.Stop() // processing may take any time
		// Round(0) selects the wall clock, which also runs while the machine sleeps.
		if time.Since(c.synced.Round(0)) > retention {
			return errBehind
		}
		for _, item := range response.Records {
			if item.Record.Value != nil {
				c.values[string(item.Record.Key)] = item.Record.Value
			} else {
				delete(c.values, string(item.Record.Key)) // a tombstone
			}
		}
		c.cursor = response.Cursor
		c.backoff = 0
		if response.CaughtUp {
			c.ready, c.synced = true, began
		}
		if c.ready && (len(response.Records) > 0 || response.CaughtUp) {
			for key, value := range c.values {
				fmt.Printf("%s=%s ", key, value)
			}
			fmt.Println()
		}
		watchdog.Reset(maxSilence)
	}
}

func main() {
	retention, err := time.ParseDuration(os.Args[3] + "ms")
	if err != nil {
		log.Fatal(err)
	}
	ctx, cluster := nodes.Connect(context.Background(), os.Args[1])
	c := newCache()
	for {
		err := c.follow(ctx, cluster.Current(), os.Args[2], retention)
		if code := status.Code(err); errors.Is(err, errBehind) || code == codes.OutOfRange {
			log.Print("rebuilding: ", err)
			c = newCache()
		} else if code == codes.ResourceExhausted || code == codes.DataLoss || !cluster.FailOver(err) {
			log.Fatal(err)
		}
		// A growing, random pause keeps many instances from starting together again and again.
		time.Sleep(rand.N(c.backoff + 1))
		c.backoff = min(2*c.backoff+500*time.Millisecond, 5*time.Second)
	}
}
