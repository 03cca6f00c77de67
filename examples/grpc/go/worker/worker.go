// Package worker processes the records of a topic as a member of a group, one at a time.
// It repeats no record when the program or a node is stopped in the planned way.
package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"strings"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
)

const (
	maxSilence    = 3 * time.Second // the node responds every second, so this much silence means that it hangs
	maxDeliveries = 20              // over ten minutes of retries; then the record goes to the topic GROUP.dead-letters
)

var errLeaving = errors.New("the node is shutting down")

// Worker describes which records to process, and how.
type Worker struct {
	Group, Topic string
	// Process may get a record again after a crash. If it returns an error, it gets the record again after a delay.
	Process func(*pb.ReceivedRecord) error
}

// Run processes records until ctx is done. Then it finishes those that the node has already sent, and returns nil.
// It returns an error only if every node would return it.
func (w Worker) Run(ctx context.Context, cluster *nodes.Nodes) error {
	for ctx.Err() == nil {
		node := cluster.Current()
		err := w.consume(ctx, node)
		if err != nil && !cluster.FailOver(node, err) {
			return err
		}
	}
	return nil
}

// consume processes the records of one stream. It returns why the stream has ended, or nil after a clean stop.
func (w Worker) consume(ctx context.Context, client pb.MessagingServiceClient) error {
	// The stream must outlive ctx, to carry the last acknowledgements.
	streamCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	watchdog := time.AfterFunc(maxSilence, cancel)
	defer watchdog.Stop()
	stream, err := client.Consume(streamCtx)
	if err != nil {
		return err
	}
	// If Send fails, the stream has ended, and Recv returns the reason.
	_ = stream.Send(&pb.ConsumeRequest{Subscribe: &pb.Subscription{
		Group: w.Group, Topics: []string{w.Topic}, Text: true, MaxDeliveries: maxDeliveries, KeepaliveMs: 1000,
	}})
	for {
		response, err := stream.Recv()
		switch {
		case err == io.EOF && ctx.Err() != nil:
			return nil
		case err == io.EOF:
			return errLeaving
		case err != nil:
			return err
		}
		watchdog.Stop() // processing may take any time
		// After a drain, the node sends no new records, and ends the stream when it has committed the others.
		// Keepalives bring an idle worker here every second.
		if response.Leaving || ctx.Err() != nil {
			_ = stream.Send(&pb.ConsumeRequest{Drain: true})
		}
		for _, received := range response.Records {
			_ = stream.Send(w.settle(received))
		}
		watchdog.Reset(maxSilence)
	}
}

// settle processes a record, and returns its ack or nack.
func (w Worker) settle(received *pb.ReceivedRecord) *pb.ConsumeRequest {
	err := w.Process(received)
	if err == nil {
		return &pb.ConsumeRequest{Ack: []string{received.AckId}}
	}
	log.Printf("partition %d, offset %d: %v", received.Partition, received.Record.Offset, err)
	// Protobuf cannot send a string that is not UTF-8.
	reason := &pb.FailureReason{Name: fmt.Sprintf("%T", err), Message: strings.ToValidUTF8(err.Error(), "?")}
	return &pb.ConsumeRequest{Nack: []*pb.Nack{{AckId: received.AckId, Reason: reason}}}
}
