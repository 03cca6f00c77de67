// Package publisher joins waiting records into one request. It sends one request at a time, which keeps their order.
package publisher

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"google.golang.org/protobuf/proto"
)

const maxRecords = 1000    // in the queue, and in a request
const maxBytes = 1_000_000 // in a request; a topic's default max.message.bytes is 1,048,588

// Result is the position of a record, or the reason why it was not confirmed.
type Result struct {
	*pb.PublishedRecord
	Err error
}

type pending struct {
	record *pb.Record
	size   int
	result chan Result
}

// Publisher may be used by many goroutines.
type Publisher struct{ queue chan *pending }

// Start returns a publisher that runs until the program ends.
func Start(ctx context.Context, cluster *nodes.Nodes, topic string) *Publisher {
	p := &Publisher{make(chan *pending, maxRecords)}
	go p.run(ctx, cluster, topic)
	return p
}

// Publish queues a record, and blocks while the queue is full. Do not change the record until its result arrives.
func (p *Publisher) Publish(record *pb.Record) <-chan Result {
	result := make(chan Result, 1)
	if encoded, err := proto.Marshal(record); err != nil {
		result <- Result{Err: err}
	} else if len(encoded) > maxBytes {
		result <- Result{Err: fmt.Errorf("the record has %d bytes; the maximum is %d", len(encoded), maxBytes)}
	} else {
		p.queue <- &pending{record, len(encoded), result}
	}
	return result
}

// validity holds what a node checks in a record. One invalid record fails its request, possibly after other partitions
// have stored their records. So a request only has records that are all valid or all invalid.
func validity(r *pb.Record) [3]any {
	hasConflict := r.Key != nil && r.GetKeyText() != "" || r.Value != nil && r.GetValueText() != ""
	for _, h := range r.Headers {
		if text := h.GetValueText(); text != "" && h.Value != nil && text != string(h.Value) {
			hasConflict = true
		}
	}
	return [3]any{r.TimestampMs, r.Key != nil || r.KeyText != nil, hasConflict}
}

func (p *Publisher) run(ctx context.Context, cluster *nodes.Nodes, topic string) {
	var waiting []*pending
	for {
		for len(waiting) == 0 || len(waiting) < maxRecords && len(p.queue) > 0 {
			waiting = append(waiting, <-p.queue)
		}
		request, size := &pb.PublishRequest{Topic: topic, RequestId: rand.Text()}, 0
		for _, next := range waiting {
			if size += next.size; size > maxBytes || validity(next.record) != validity(waiting[0].record) {
				break
			}
			request.Records = append(request.Records, next.record)
		}
		response, err := send(ctx, cluster, request)
		for index := range request.Records {
			if err != nil {
				waiting[index].result <- Result{Err: err}
			} else {
				waiting[index].result <- Result{PublishedRecord: response.Records[index]}
			}
		}
		waiting = waiting[len(request.Records):]
	}
}

// send stores a request once. All attempts have the same id, which the cluster remembers for five minutes.
func send(ctx context.Context, cluster *nodes.Nodes, request *pb.PublishRequest) (*pb.PublishResponse, error) {
	for range 50 {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		node := cluster.Current()
		response, err := node.Publish(attempt, request)
		cancel()
		if err == nil || !cluster.FailOver(node, err) {
			return response, err
		}
	}
	return nil, errors.New("no node has confirmed the record: it may or may not be stored")
}
