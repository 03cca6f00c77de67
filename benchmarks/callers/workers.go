package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	pb "example.com/fruit/ottla/v1"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var (
	workAPI  = flag.String("work-api", "", "measure workers on an existing backlog instead of callers: consume, pull or nats")
	workers  = flag.Int("workers", 6, "they share the records, as a new group")
	prefetch = flag.Int("prefetch", 100, "unacknowledged records of a worker")
	workMs   = flag.Int("work-ms", 0, "the time that a job takes")
)

// A worker does one job after another, and acknowledges the records afterwards.
type worker func(doJob func())

func connectWorker(address, group string) worker {
	switch *workAPI {
	case "consume":
		return streamWorker(pb.NewMessagingServiceClient(dial(address)), group)
	case "pull":
		return pullWorker(pb.NewMessagingServiceClient(dial(address)), group)
	case "nats":
		return natsWorker(must(jetstream.New(must(nats.Connect(address)))), group)
	}
	log.Fatalf("there is no API %s: -help lists them", *workAPI)
	return nil
}

func streamWorker(client pb.MessagingServiceClient, group string) worker {
	return func(doJob func()) {
		stream := must(client.Consume(context.Background()))
		subscription := &pb.Subscription{Group: group, Topics: []string{*topic}, MaxOutstandingRecords: int32(*prefetch)}
		check(stream.Send(&pb.ConsumeRequest{Subscribe: subscription}))
		for {
			for _, record := range must(stream.Recv()).Records {
				doJob()
				check(stream.Send(&pb.ConsumeRequest{Ack: []string{record.AckId}}))
			}
		}
	}
}

func pullWorker(client pb.MessagingServiceClient, group string) worker {
	return func(doJob func()) {
		for {
			request := &pb.PullRequest{Group: group, Topics: []string{*topic}, MaxRecords: int32(*prefetch)}
			done := &pb.AcknowledgeRequest{Group: group}
			for _, record := range must(client.Pull(context.Background(), request)).Records {
				doJob()
				done.Ack = append(done.Ack, record.AckId)
			}
			if len(done.Ack) > 0 {
				must(client.Acknowledge(context.Background(), done))
			}
		}
	}
}

func natsWorker(client jetstream.JetStream, group string) worker {
	config := jetstream.ConsumerConfig{Durable: group, MaxAckPending: *workers * *prefetch}
	must(client.CreateConsumer(context.Background(), *topic, config))
	return func(doJob func()) {
		consumer := must(client.Consumer(context.Background(), *topic, group))
		must(consumer.Consume(func(message jetstream.Msg) {
			doJob()
			check(message.Ack())
		}, jetstream.PullMaxMessages(*prefetch)))
	}
}

// measureWorkers measures from the first finished job until the backlog is done or the time is over.
func measureWorkers(nodes []string) {
	time.AfterFunc(readersTimeout, func() { log.Fatal("the workers have not finished") })
	group, clients := rand.Text(), []worker{}
	for _, address := range nodes {
		clients = append(clients, connectWorker(address, group))
	}
	var jobs, busy atomic.Int64
	first, last := make(chan struct{}), make(chan struct{})
	for number := range *workers {
		countAsBusy := sync.OnceFunc(func() { busy.Add(1) })
		go clients[number%len(clients)](func() {
			countAsBusy()
			time.Sleep(time.Duration(*workMs) * time.Millisecond)
			switch jobs.Add(1) {
			case 1:
				close(first)
			case int64(*backlog):
				close(last)
			}
		})
	}
	<-first
	fmt.Println()
	began := time.Now()
	select {
	case <-last:
	case <-time.After(time.Duration(*seconds * float64(time.Second))):
	}
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"jobs": jobs.Load(), "busy_workers": busy.Load(), "elapsed_s": time.Since(began).Seconds(),
	}))
}
