// A load generator that needs much less processor time than one in Python.
//
//	load BOOTSTRAP TOPIC produce MILLISECONDS VALUE_BYTES
//	load BOOTSTRAP TOPIC consume RECORDS
//
// It prints the number of records that were acknowledged or received.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func argument(index int) int {
	number, err := strconv.Atoi(os.Args[index])
	check(err)
	return number
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))...)
	check(err)
	return client
}

func produce(topic string, duration time.Duration, size int) (records int) {
	client := connect(
		kgo.ProducerLinger(5*time.Millisecond),
		kgo.ProducerBatchMaxBytes(256<<10),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(16<<20/size),
	)
	value := make([]byte, size)
	rand.Read(value)
	onDelivery := func(_ *kgo.Record, err error) { check(err) }
	for began := time.Now(); records%100 != 0 || time.Since(began) < duration; records++ {
		client.Produce(context.Background(), &kgo.Record{Topic: topic, Value: value}, onDelivery)
	}
	check(client.Flush(context.Background()))
	return records
}

func consume(topic string, expected int) (records int) {
	client := connect(kgo.ConsumeTopics(topic))
	for records < expected {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		records += fetches.NumRecords()
	}
	return records
}

func main() {
	debug.SetGCPercent(400)
	if os.Args[3] == "produce" {
		fmt.Println(produce(os.Args[2], time.Duration(argument(4))*time.Millisecond, argument(5)))
	} else {
		fmt.Println(consume(os.Args[2], argument(4)))
	}
}
