// Measures the Go example's publisher: each of 512 callers publishes a record of 1 KB and waits for its result.
// Build the example, and then run this in examples/grpc/go:
//
//	go run ../../../benchmarks/batching.go ADDRESSES TOPIC DURATION
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"example.com/fruit/publisher"
)

func main() {
	duration, err := time.ParseDuration(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	ctx, cluster := nodes.Connect(context.Background(), os.Args[1])
	batching := publisher.Start(ctx, cluster, os.Args[2])
	var callers sync.WaitGroup
	var confirmed atomic.Int64
	began := time.Now()
	for caller := range 512 {
		callers.Go(func() {
			record := &pb.Record{KeyText: fmt.Sprint(caller), Value: make([]byte, 1024)}
			rand.Read(record.Value)
			for time.Since(began) < duration {
				if result := <-batching.Publish(record); result.Err != nil {
					log.Fatal(result.Err)
				}
				confirmed.Add(1)
			}
		})
	}
	callers.Wait()
	fmt.Printf("%.0f records/s\n", float64(confirmed.Load())/time.Since(began).Seconds())
}
