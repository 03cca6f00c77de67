// A load generator that needs much less processor time than one in Python.
//
//	load BOOTSTRAP TOPIC produce MILLISECONDS VALUE_BYTES
//	load BOOTSTRAP TOPIC produce-keys MILLISECONDS VALUE_BYTES PRODUCERS
//	load BOOTSTRAP TOPIC fill RECORDS VALUE_BYTES
//	load BOOTSTRAP TOPIC consume RECORDS
//	load BOOTSTRAP TOPIC share MILLISECONDS RECORDS GROUP CONSUMERS RECORDS_PER_FETCH
//
// It prints the number of records that were acknowledged, received or accepted. After produce-keys, the number of
// their batches follows.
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
	"sync"
	"sync/atomic"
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

// It counts the batches that all producers of this process have written.
type batchCounter struct{ atomic.Int64 }

var batches batchCounter

func (counter *batchCounter) OnProduceBatchWritten(kgo.BrokerMetadata, string, int32, kgo.ProduceBatchMetrics) {
	counter.Add(1)
}

// It sends for at least the duration, and at least minRecords.
func produce(topic string, duration time.Duration, minRecords int, size int, producers int, hasKeys bool) (records int) {
	client := connect(
		kgo.ProducerLinger(5*time.Millisecond),
		kgo.ProducerBatchMaxBytes(256<<10),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(16<<20/size/producers),
		kgo.WithHooks(&batches),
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

// It prints an empty line when every member has had records, and counts from then on, for the duration or until the
// backlog is accepted. Until then the members pause between polls, so that little of the backlog is used up.
func share(topic string, duration time.Duration, backlog int, group string, consumers int, perFetch int) int64 {
	options := []kgo.Opt{
		kgo.ConsumeTopics(topic), kgo.ShareGroup(group), kgo.ShareMaxRecords(int32(perFetch)),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { check(results.Error()) }),
	}
	running, stop := context.WithCancel(context.Background())
	defer stop()
	var joined, ended sync.WaitGroup
	var accepted atomic.Int64
	measuring, measure := context.WithCancel(context.Background())
	joined.Add(consumers)
	for range consumers {
		ended.Go(func() {
			client, hasRecords := connect(options...), sync.OnceFunc(joined.Done)
			for running.Err() == nil {
				fetches := client.PollFetches(running)
				if running.Err() == nil {
					check(fetches.Err())
				}
				if fetches.NumRecords() > 0 {
					hasRecords()
				}
				client.MarkAcks(kgo.AckAccept)
				if accepted.Add(int64(fetches.NumRecords())) >= int64(backlog) {
					stop()
				}
				select {
				case <-measuring.Done():
				case <-time.After(500 * time.Millisecond):
				}
			}
			if measuring.Err() == nil {
				log.Fatal("the backlog was accepted before all members had records: use a larger one")
			}
			check(client.FlushAcks(context.Background()))
		})
	}
	joined.Wait()
	before := accepted.Load()
	fmt.Println()
	measure()
	time.AfterFunc(duration, stop)
	ended.Wait()
	return accepted.Load() - before
}

func main() {
	debug.SetGCPercent(400)
	switch topic := os.Args[2]; os.Args[3] {
	case "produce":
		fmt.Println(produce(topic, time.Duration(argument(4))*time.Millisecond, 0, argument(5), 1, false))
	case "fill":
		fmt.Println(produce(topic, 0, argument(4), argument(5), 1, true))
	case "produce-keys":
		records := produceKeys(topic, time.Duration(argument(4))*time.Millisecond, argument(5), argument(6))
		fmt.Println(records, batches.Load())
	case "consume":
		fmt.Println(consume(topic, argument(4)))
	case "share":
		duration := time.Duration(argument(4)) * time.Millisecond
		fmt.Println(share(topic, duration, argument(5), os.Args[6], argument(7), argument(8)))
	default:
		log.Fatalf("there is no command %s: use produce, fill, produce-keys, consume or share", os.Args[3])
	}
}
