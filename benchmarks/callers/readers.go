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
	"time"

	pb "example.com/fruit/ottla/v1"
	"github.com/nats-io/nats.go"
)

var (
	readAPI = flag.String("read-api", "", "measure readers instead of callers: read, consume or nats")
	readers = flag.Int("readers", 0, "each receives all records of a new topic")
	backlog = flag.Int("backlog", 0, "existing records that one reader replays instead, or that the workers share")
)

const readersPerConnection = 10
const startsAtOnce = 30
const readersTimeout = 2 * time.Minute

// A reader starts at the beginning of the topic, and reports the number of records in each response.
type reader func(received func(count int))

func connectReader(address string) reader {
	switch *readAPI {
	case "read":
		return cursorReader(pb.NewMessagingServiceClient(dial(address)))
	case "consume":
		return groupReader(pb.NewMessagingServiceClient(dial(address)))
	case "nats":
		stream := must(must(nats.Connect(address)).JetStream(nats.MaxWait(time.Minute)))
		return func(received func(int)) {
			must(stream.Subscribe(*topic, func(*nats.Msg) { received(1) }, nats.OrderedConsumer()))
		}
	}
	log.Fatalf("there is no API %s: -help lists them", *readAPI)
	return nil
}

func cursorReader(client pb.MessagingServiceClient) reader {
	return func(received func(int)) {
		stream := must(client.Read(context.Background(), &pb.ReadRequest{Topic: *topic}))
		for {
			received(len(must(stream.Recv()).Records))
		}
	}
}

func groupReader(client pb.MessagingServiceClient) reader {
	return func(received func(int)) {
		stream := must(client.Consume(context.Background()))
		subscription := &pb.Subscription{Group: rand.Text(), Topics: []string{*topic}}
		if *backlog > 0 {
			subscription.Order = pb.DeliveryOrder_DELIVERY_ORDER_PIPELINED
		}
		check(stream.Send(&pb.ConsumeRequest{Subscribe: subscription}))
		for {
			request := &pb.ConsumeRequest{}
			for _, record := range must(stream.Recv()).Records {
				request.Ack = append(request.Ack, record.AckId)
			}
			if len(request.Ack) > 0 {
				check(stream.Send(request))
				received(len(request.Ack))
			}
		}
	}
}

// measureReaders measures from when all readers have their first record until they have their last one.
// So the time does not include joining a group.
func measureReaders(nodes []string) {
	duration := time.Duration(*seconds * float64(time.Second))
	time.AfterFunc(duration+readersTimeout, func() { log.Fatal("the readers have not received all records") })
	send, published := connect(nodes[0])(), int(duration.Seconds()*float64(*rate))
	total := *backlog
	if total == 0 {
		check(send(context.Background(), []byte("first")))
		total = 1 + published
	}
	var first, last sync.WaitGroup
	var start reader
	starting := make(chan struct{}, startsAtOnce)
	for number := range *readers {
		if number%readersPerConnection == 0 {
			start = connectReader(nodes[number/readersPerConnection%len(nodes)])
		}
		first.Add(1)
		last.Add(1)
		seen := 0
		starting <- struct{}{}
		go start(func(count int) {
			if seen == 0 && count > 0 {
				<-starting
				first.Done()
			}
			if seen < total && seen+count >= total {
				last.Done()
			}
			seen += count
		})
	}
	first.Wait()
	fmt.Println()
	began := time.Now()
	if calls := openLoop([]caller{send}, duration); len(calls.latencies) < published {
		log.Fatalf("not all records were published: %v", calls.statuses)
	}
	time.Sleep(time.Until(began.Add(duration)))
	last.Wait()
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"elapsed_s": time.Since(began).Seconds()}))
}
