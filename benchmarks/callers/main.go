// A load of small requests, readers or workers. benchmarks/publish.py builds it, because it imports the Go example.
//
// It prints an empty line when its warm-up ends, and then its results as JSON.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
)

var (
	api         = flag.String("api", "publish", "publish, conditional, atomic-conditional, get, streams, pipeline, batching, kafka, etcd, etcd-get or nats")
	addresses   = flag.String("addresses", "", "of the nodes, separated by commas")
	topic       = flag.String("topic", "", "it must exist, except in NATS")
	callers     = flag.Int("callers", 1, "each waits for a response before its next request")
	connections = flag.Int("connections", 3, "clients that the callers share; each starts at the next node")
	records     = flag.Int("records", 1, "in each of Ottla's gRPC requests")
	rate        = flag.Int("rate", 0, "calls to start per second, without waiting for responses")
	deadline    = flag.Duration("deadline", 2*time.Second, "of each call, with -rate")
	seconds     = flag.Float64("seconds", 2, "for how long calls are started")
)

const warmUp = 300 * time.Millisecond

var value = make([]byte, 1024)

// A caller sends one request and waits for its response.
type caller func(ctx context.Context, key []byte) error

type results struct {
	sync.Mutex
	latencies []time.Duration
	statuses  map[string]int
	began     time.Time
	perSecond []int         // the accepted calls that have ended in each second
	starting  time.Duration // longer than planned if this program cannot start its calls fast enough
}

func (r *results) call(send caller, number int, deadline time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	began := time.Now()
	err := send(ctx, fmt.Append(nil, number))
	latency := time.Since(began)
	r.Lock()
	defer r.Unlock()
	r.statuses[statusName(err)]++
	if err == nil {
		r.latencies = append(r.latencies, latency)
		second := int(time.Since(r.began).Seconds())
		r.perSecond = append(r.perSecond, make([]int, second+1-len(r.perSecond))...)
		r.perSecond[second]++
	}
	return err
}

func statusName(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if _, hasDelay := detail.(*errdetails.RetryInfo); hasDelay {
			return status.Code(err).String() + " with a retry delay"
		}
	}
	return status.Code(err).String()
}

// closedLoop ends the program at the first error, because a cluster must carry this load.
func closedLoop(senders []caller, duration time.Duration) *results {
	measured, began := &results{statuses: map[string]int{}, began: time.Now()}, time.Now()
	var running sync.WaitGroup
	for first, send := range senders {
		running.Go(func() {
			for number := first; time.Since(began) < duration; number += len(senders) {
				check(measured.call(send, number, time.Minute))
			}
		})
	}
	running.Wait()
	return measured
}

// openLoop only counts errors, and repeats no call.
func openLoop(senders []caller, duration time.Duration) *results {
	measured, began := &results{statuses: map[string]int{}, began: time.Now()}, time.Now()
	var running sync.WaitGroup
	for number := range int(duration.Seconds() * float64(*rate)) {
		time.Sleep(time.Until(began.Add(time.Duration(number) * time.Second / time.Duration(*rate))))
		running.Go(func() { measured.call(senders[number%len(senders)], number, *deadline) })
	}
	measured.starting = time.Since(began)
	running.Wait()
	return measured
}

func percentileMs(sorted []time.Duration, percent int) float64 {
	return sorted[min(len(sorted)*percent/100, len(sorted)-1)].Seconds() * 1000
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func main() {
	flag.Parse()
	debug.SetGCPercent(400)
	rand.Read(value)
	nodes, senders := strings.Split(*addresses, ","), []caller{}
	if *readAPI != "" {
		measureReaders(nodes)
		return
	}
	if *workAPI != "" {
		measureWorkers(nodes)
		return
	}
	if *fill > 0 {
		storeKeys(nodes)
		return
	}
	if *kill > 0 {
		measureFirstGet(nodes)
		return
	}
	for connection := range min(*connections, *callers) {
		newCaller := connect(nodes[connection%len(nodes)])
		for number := connection; number < *callers; number += *connections {
			senders = append(senders, newCaller())
		}
	}
	closedLoop(senders, warmUp)
	fmt.Println()
	loop := closedLoop
	if *rate > 0 {
		loop = openLoop
	}
	// The time includes the wait for the last responses, so that a backlog cannot raise the rate.
	began := time.Now()
	measured := loop(senders, time.Duration(*seconds*float64(time.Second)))
	elapsed, accepted := time.Since(began), len(measured.latencies)
	if accepted == 0 {
		log.Fatalf("no call was accepted: %v", measured.statuses)
	}
	slices.Sort(measured.latencies)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"records":    accepted * *records,
		"elapsed_s":  elapsed.Seconds(),
		"p50_ms":     percentileMs(measured.latencies, 50),
		"p99_ms":     percentileMs(measured.latencies, 99),
		"statuses":   measured.statuses,
		"per_second": measured.perSecond,
		"starting_s": measured.starting.Seconds(),
	}))
}
