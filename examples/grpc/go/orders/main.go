// An order service without a database. Arguments: ADDRESSES [TOPIC].
//
// It places an order for each input line. With the topic payments or timeouts, it works on that topic's jobs instead.
package main

import (
	"bufio"
	"cmp"
	"context"
	crypto "crypto/rand"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"example.com/fruit/worker"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// These are 0 if they are not set.
var payWithinMs, _ = strconv.Atoi(os.Getenv("PAY_WITHIN_MS"))
var workMs, _ = strconv.Atoi(os.Getenv("WORK_MS"))

// isAnswer returns whether an error is about the key's state, so that another node would say the same.
func isAnswer(err error) bool {
	code := status.Code(err)
	return code == codes.Aborted || code == codes.FailedPrecondition || code == codes.OutOfRange
}

// call repeats a request through failures of nodes.
func call[Request, Response any](
	ctx context.Context,
	cluster *nodes.Nodes,
	method func(nodes.Node, context.Context, Request, ...grpc.CallOption) (Response, error),
	request Request,
) (response Response, err error) {
	for range 50 {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		node := cluster.Current()
		response, err = method(node, attempt, request)
		cancel()
		if err == nil || isAnswer(err) || !cluster.FailOver(node, err) {
			break
		}
	}
	return response, err
}

func message(topic, order, value string) *pb.PublishRequest {
	return &pb.PublishRequest{Topic: topic, Records: []*pb.Record{{KeyText: &order, ValueText: &value}}}
}

// decide returns the new state and its jobs. No state returns, so an event that comes twice changes nothing.
func decide(order, state, event string) (string, []*pb.PublishRequest) {
	switch {
	case state == "" && event == "place":
		timer := message("timeouts", order, "expire")
		timer.DelayMs = int32(cmp.Or(payWithinMs, 900_000))
		return "placed", []*pb.PublishRequest{message("payments", order, "charge"), timer}
	case state == "placed" && event == "charge":
		return "paid", nil
	case state == "placed" && event == "expire":
		return "cancelled", nil
	case state == "cancelled" && event == "charge":
		return "refunded", []*pb.PublishRequest{message("payments", order, "refund")}
	}
	return state, nil
}

// apply changes an order, and returns its state. After an error, the change may or may not be stored.
func apply(ctx context.Context, cluster *nodes.Nodes, order, event string) (string, error) {
	for range 100 {
		found, err := call(ctx, cluster, nodes.Node.Get, &pb.GetRequest{Topic: "orders", KeyText: &order, Text: true})
		if err != nil {
			return "", err
		}
		state, jobs := decide(order, found.Record.GetValueText(), event)
		if state == found.Record.GetValueText() {
			return state, nil
		}
		request := &pb.PublishAtomicConditionalRequest{
			Publish: message("orders", order, state), Cursor: found.Cursor, Others: jobs, RequestId: crypto.Text()}
		request.Publish.Partition = &found.Partition
		if _, err = call(ctx, cluster, nodes.Node.PublishAtomicConditional, request); !isAnswer(err) {
			return state, err
		}
		time.Sleep(10*time.Millisecond + rand.N(90*time.Millisecond))
	}
	return "", fmt.Errorf("the order %s was refused 100 times: check who else writes it", order)
}

func main() {
	ctx, cluster := nodes.Connect(context.Background(), os.Args[1])
	handle := func(order, event string) error {
		state, err := apply(ctx, cluster, order, event)
		if err == nil {
			fmt.Println(order, event, state)
		}
		return err
	}
	if len(os.Args) > 2 {
		topic := os.Args[2]
		process := func(job *pb.ReceivedRecord) error {
			if topic == "payments" {
				// Call your payment provider, with the order and event as idempotency key.
				time.Sleep(time.Duration(workMs) * time.Millisecond)
			}
			return handle(job.Record.GetKeyText(), job.Record.GetValueText())
		}
		log.Fatal(worker.Worker{Group: topic, Topic: topic, Process: process}.Run(ctx, cluster))
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if err := handle(lines.Text(), "place"); err != nil {
			log.Fatal(err)
		}
	}
}
