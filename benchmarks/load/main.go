// A load generator that needs much less processor time than one in Python.
//
//	load BOOTSTRAP TOPIC produce MILLISECONDS VALUE_BYTES
//	load BOOTSTRAP TOPIC produce-keys MILLISECONDS VALUE_BYTES PRODUCERS
//	load BOOTSTRAP TOPIC fill RECORDS VALUE_BYTES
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

// It sends for at least the duration, and at least minRecords.
func produce(topic string, duration time.Duration, minRecords int, size int, producers int, hasKeys bool) (records int) {
	client := connect(
		kgo.ProducerLinger(5*time.Millisecond),
		kgo.ProducerBatchMaxBytes(256<<10),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(16<<20/size/producers),
	)
	value := make([]byte, size)
	rand.Read(value)
	onDelivery := func(_ *kgo.Record, err error) { check(err) }
	for began := time.Now(); records < minRecords || records%10 != 0 || time.Since(began) < duration; records++ {
		record := &kgo.Record{Topic: topic, Value: value}
		if hasKeys {
			record.Key = []byte(strconv.Itoa(records))
		}
		client.Produce(context.Background(), record, onDelivery)
	}
	check(client.Flush(context.Background()))
	return records
}

// Keys spread the records over all partitions, so the batches are smaller.
func produceKeys(topic string, duration time.Duration, size int, producers int) (records int) {
	counts := make(chan int)
	for range producers {
		go func() { counts <- produce(topic, duration, 0, size, producers, true) }()
	}
	for range producers {
		records += <-counts
	}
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
	switch topic := os.Args[2]; os.Args[3] {
	case "produce":
		fmt.Println(produce(topic, time.Duration(argument(4))*time.Millisecond, 0, argument(5), 1, false))
	case "fill":
		fmt.Println(produce(topic, 0, argument(4), argument(5), 1, true))
	case "produce-keys":
		fmt.Println(produceKeys(topic, time.Duration(argument(4))*time.Millisecond, argument(5), argument(6)))
	case "consume":
		fmt.Println(consume(topic, argument(4)))
	default:
		log.Fatalf("there is no command %s: use produce, fill, produce-keys or consume", os.Args[3])
	}
}
