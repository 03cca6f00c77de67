// Prints and acknowledges records as a member of the group billing. Arguments: ADDRESSES TOPIC.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
)

// The node responds every second, so three seconds of silence mean that it hangs.
const maxSilence = 3 * time.Second

// consume processes the records of one stream, and returns why the stream has ended.
func consume(ctx context.Context, client pb.MessagingServiceClient, topic string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(maxSilence, cancel)
	defer watchdog.Stop()
	stream, err := client.Consume(ctx)
	if err != nil {
		return err
	}
	// If Send fails, the stream has ended, and Recv returns the reason.
	_ = stream.Send(&pb.ConsumeRequest{Subscribe: &pb.Subscription{
		Group: "billing", Topics: []string{topic}, Text: true, MaxDeliveries: 5, KeepaliveMs: 1000,
	}})
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		watchdog.Stop() // processing may take any time
		var ackIDs []string
		for _, received := range response.Records {
			fmt.Println(received.Partition, received.Record.Offset, received.Record.GetValueText())
			ackIDs = append(ackIDs, received.AckId)
		}
		if len(ackIDs) > 0 {
			_ = stream.Send(&pb.ConsumeRequest{Ack: ackIDs})
		}
		watchdog.Reset(maxSilence)
	}
}

func main() {
	ctx, cluster := nodes.Connect(context.Background(), os.Args[1])
	for {
		if err := consume(ctx, cluster.Current(), os.Args[2]); !cluster.FailOver(err) {
			log.Fatal(err)
		}
	}
}
