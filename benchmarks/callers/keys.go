package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "example.com/fruit/ottla/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
)

var (
	keys      = flag.Int("keys", 0, "the number of stored keys, of which get and etcd-get read random ones")
	fill      = flag.Int("fill", 0, "store the keys instead of reading them, with this many in each request")
	sideTopic = flag.String("side-topic", "", "for the jobs of atomic-conditional, and for the other calls of -kill")
	kill      = flag.Int("kill", 0, "kill this process, the topic's leader, and measure the first Get at the addresses")
)

const storedBytes = 100
const fillers = 4
const etcdMaxOperations = 128

func storedKey(number int) []byte {
	return fmt.Appendf(nil, "order-%d", number)
}

func getCaller(conn *grpc.ClientConn) caller {
	client := pb.NewMessagingServiceClient(conn)
	return func(ctx context.Context, _ []byte) error {
		key := storedKey(mathrand.N(*keys))
		response, err := client.Get(ctx, &pb.GetRequest{Topic: *topic, Key: key})
		if err == nil && len(response.GetRecord().GetValue()) != storedBytes {
			log.Fatalf("Get has not found %s: store the keys with -fill", key)
		}
		return err
	}
}

// etcdGetCaller sends a RangeRequest with only a key, which is linearizable.
func etcdGetCaller(conn *grpc.ClientConn) caller {
	return func(ctx context.Context, _ []byte) error {
		key := storedKey(mathrand.N(*keys))
		response, err := callEtcd(ctx, conn, "Range", bytesField(nil, 1, key))
		if err == nil && len(response) < storedBytes {
			log.Fatalf("etcd has not found %s: store the keys with -fill", key)
		}
		return err
	}
}

// callEtcd takes and returns encoded messages. A few fields do not justify etcd's module.
func callEtcd(ctx context.Context, conn *grpc.ClientConn, method string, fields []byte) ([]byte, error) {
	request, response := &emptypb.Empty{}, &emptypb.Empty{}
	request.ProtoReflect().SetUnknown(fields)
	err := conn.Invoke(ctx, "/etcdserverpb.KV/"+method, request, response, grpc.WaitForReady(true))
	return response.ProtoReflect().GetUnknown(), err
}

// atomicConditionalCaller is conditionalCaller with a job for another topic.
func atomicConditionalCaller(conn *grpc.ClientConn) caller {
	client := pb.NewMessagingServiceClient(conn)
	latestCursor := followCursor(client)
	return func(ctx context.Context, _ []byte) error {
		records := []*pb.Record{{Key: []byte(rand.Text()), Value: value}}
		_, err := client.PublishAtomicConditional(ctx, &pb.PublishAtomicConditionalRequest{
			Publish:   &pb.PublishRequest{Topic: *topic, Records: records},
			Cursor:    latestCursor(),
			Others:    []*pb.PublishRequest{{Topic: *sideTopic, Records: records}},
			RequestId: rand.Text(),
		})
		return err
	}
}

func storeInOttla(ctx context.Context, conn *grpc.ClientConn, first, end int) {
	request := &pb.PublishRequest{Topic: *topic, RequestId: rand.Text()}
	for number := first; number < end; number++ {
		request.Records = append(request.Records, &pb.Record{Key: storedKey(number), Value: value[:storedBytes]})
	}
	must(pb.NewMessagingServiceClient(conn).Publish(ctx, request))
}

func storeInEtcd(ctx context.Context, conn *grpc.ClientConn, first, end int) {
	// Field 2 of a TxnRequest has its operations, and field 2 of an operation is a PutRequest.
	var operations []byte
	for number := first; number < end; number++ {
		operations = bytesField(operations, 2, bytesField(nil, 2, etcdPut(storedKey(number), value[:storedBytes])))
	}
	must(callEtcd(ctx, conn, "Txn", operations))
}

func storeKeys(nodes []string) {
	store, batch := storeInOttla, *fill
	if *api == "etcd-get" {
		store, batch = storeInEtcd, min(batch, etcdMaxOperations)
	}
	fmt.Println()
	var taken atomic.Int64
	var running sync.WaitGroup
	for filler := range fillers {
		conn := dial(nodes[filler%len(nodes)])
		running.Go(func() {
			for {
				first := int(taken.Add(int64(batch))) - batch
				if first >= *keys {
					return
				}
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				store(ctx, conn, first, min(first+batch, *keys))
				cancel()
			}
		})
	}
	running.Wait()
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"records": *keys}))
}

// publishUntil returns the sorted latencies of one caller of Publish at each node.
func publishUntil(done context.Context, nodes []string) []time.Duration {
	measured := &results{statuses: map[string]int{}, began: time.Now()}
	var running sync.WaitGroup
	for _, address := range nodes {
		client := pb.NewMessagingServiceClient(dial(address))
		send := func(ctx context.Context, key []byte) error {
			request := publishRequest(key)
			request.Topic = *sideTopic
			_, err := client.Publish(ctx, request)
			return err
		}
		running.Go(func() {
			for number := 0; number == 0 || done.Err() == nil; number++ {
				check(measured.call(send, number, time.Minute))
			}
		})
	}
	running.Wait()
	slices.Sort(measured.latencies)
	return measured.latencies
}

func measureFirstGet(nodes []string) {
	get := getCaller(dial(nodes[0]))
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	// The old leader has an index, as it would in a running service.
	check(get(ctx, nil))
	quiet, endQuiet := context.WithTimeout(ctx, time.Duration(*seconds*float64(time.Second)))
	defer endQuiet()
	before := publishUntil(quiet, nodes)
	fmt.Println()
	waiting, answered := context.WithCancel(ctx)
	var first time.Duration
	go func() {
		defer answered()
		began := time.Now()
		check(must(os.FindProcess(*kill)).Kill())
		err := get(ctx, nil)
		for ; status.Code(err) == codes.Unavailable; err = get(ctx, nil) {
			time.Sleep(20 * time.Millisecond)
		}
		check(err)
		first = time.Since(began)
	}()
	during := publishUntil(waiting, nodes)
	check(ctx.Err())
	report := map[string]any{"first_get_s": first.Seconds()}
	for name, latencies := range map[string][]time.Duration{"before": before, "during": during} {
		report[name] = map[string]float64{
			"p50": percentileMs(latencies, 50), "p99": percentileMs(latencies, 99), "max": percentileMs(latencies, 100),
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(report))
}
