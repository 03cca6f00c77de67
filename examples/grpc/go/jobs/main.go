// Runs slow jobs for the group jobs, several at a time, until SIGTERM or Ctrl+C. Arguments: ADDRESSES TOPIC.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
)

const (
	group       = "jobs"
	concurrency = 4
	deadline    = 6 * time.Second // if this program dies, another one gets its jobs after this time; a job may take longer
)

// RottenError has its own type, because the worker reports the type as the name of the failure.
type RottenError struct{}

func (RottenError) Error() string { return "the fruit is rotten" }

// process stands for your own work. It may get a job again after a crash.
func process(job *pb.ReceivedRecord) error {
	fmt.Println(job.Partition, job.Record.Offset, job.Record.GetValueText())
	workMs, _ := strconv.Atoi(os.Getenv("WORK_MS")) // 0 if it is not set
	time.Sleep(time.Duration(workMs) * time.Millisecond)
	if job.Record.GetValueText() == "rotten" {
		return RottenError{}
	}
	return nil
}

// acknowledge sends an ack, a nack or an extension, if necessary to several nodes.
func acknowledge(ctx context.Context, cluster *nodes.Nodes, request *pb.AcknowledgeRequest) {
	for range 20 {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		node := cluster.Current()
		response, err := node.Acknowledge(attempt, request)
		cancel()
		if err == nil {
			if len(response.AckLost) > 0 {
				log.Print("the lease has ended, so the job may run again")
			}
			return
		}
		if !cluster.FailOver(node, err) {
			log.Fatal(err)
		}
	}
	log.Print("no node has answered, so the job may run again")
}

// run processes a job in another goroutine, and extends its deadline until it ends.
func run(ctx context.Context, cluster *nodes.Nodes, job *pb.ReceivedRecord) {
	result := make(chan error)
	go func() { result <- process(job) }()
	for {
		select {
		case <-time.After(deadline / 3):
			acknowledge(ctx, cluster, &pb.AcknowledgeRequest{Group: group, Extend: []string{job.AckId}})
		case err := <-result:
			acknowledge(ctx, cluster, outcome(job, err))
			return
		}
	}
}

// outcome returns the ack or the nack of a job.
func outcome(job *pb.ReceivedRecord, err error) *pb.AcknowledgeRequest {
	if err == nil {
		return &pb.AcknowledgeRequest{Group: group, Ack: []string{job.AckId}}
	}
	// Protobuf cannot send a string that is not UTF-8.
	reason := &pb.FailureReason{Name: fmt.Sprintf("%T", err), Message: strings.ToValidUTF8(err.Error(), "?")}
	log.Printf("delivery %d failed: %s", job.Delivery, reason.Message)
	return &pb.AcknowledgeRequest{Group: group, Nack: []*pb.Nack{{AckId: job.AckId, Reason: reason}}}
}

// work runs one job after the other until ctx is done.
func work(ctx context.Context, cluster *nodes.Nodes, topic string) {
	// The calls must outlive ctx: the job of a cancelled call would wait for its deadline.
	calls := context.WithoutCancel(ctx)
	pull := &pb.PullRequest{
		Group:         group,
		Topics:        []string{topic},
		Text:          true,
		MaxDeliveries: 20,
		AckDeadlineMs: int32(deadline.Milliseconds()),
		MaxWaitMs:     1000, // short, so that an idle worker stops soon
	}
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(calls, 10*time.Second)
		node := cluster.Current()
		response, err := node.Pull(attempt, pull)
		cancel()
		if err != nil && !cluster.FailOver(node, err) {
			log.Fatal(err)
		}
		for _, job := range response.GetRecords() {
			run(calls, cluster, job)
		}
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	ctx, cluster := nodes.Connect(ctx, os.Args[1])
	var workers sync.WaitGroup
	for range concurrency {
		workers.Go(func() { work(ctx, cluster, os.Args[2]) })
	}
	workers.Wait()
}
