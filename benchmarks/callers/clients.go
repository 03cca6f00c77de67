package main

import (
	"context"
	"crypto/rand"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"example.com/fruit/publisher"
	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
)

// connect opens one client, and returns a function that makes a caller on it.
func connect(address string) func() caller {
	var shared caller
	switch *api {
	case "publish":
		shared = unaryCaller(dial(address))
	case "conditional":
		shared = conditionalCaller(dial(address))
	case "atomic-conditional":
		shared = atomicConditionalCaller(dial(address))
	case "get":
		shared = getCaller(dial(address))
	case "streams":
		conn := dial(address)
		return func() caller { return streamCaller(conn) }
	case "pipeline":
		shared = streamCaller(dial(address))
	case "batching":
		shared = batchingCaller(address)
	case "kafka":
		shared = kafkaCaller(address)
	case "etcd":
		shared = etcdCaller(dial(address))
	case "etcd-get":
		shared = etcdGetCaller(dial(address))
	case "nats":
		shared = natsCaller(address)
	default:
		log.Fatalf("there is no API %s: -help lists them", *api)
	}
	return func() caller { return shared }
}

func dial(address string) *grpc.ClientConn {
	return must(grpc.NewClient(address, grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials())))
}

func publishRequest(key []byte) *pb.PublishRequest {
	request := &pb.PublishRequest{Topic: *topic, RequestId: rand.Text()}
	for range *records {
		request.Records = append(request.Records, &pb.Record{Key: key, Value: value})
	}
	return request
}

func unaryCaller(conn *grpc.ClientConn) caller {
	client := pb.NewMessagingServiceClient(conn)
	return func(ctx context.Context, key []byte) error {
		_, err := client.Publish(ctx, publishRequest(key))
		return err
	}
}

var cursor atomic.Value
var reading sync.Once

// followCursor returns a function for the latest cursor. All callers share one reader, which gets every record.
func followCursor(client pb.MessagingServiceClient) func() string {
	reading.Do(func() {
		stream := must(client.Read(context.Background(), &pb.ReadRequest{Topic: *topic, Start: pb.StartPosition_START_POSITION_LATEST}))
		cursor.Store(must(stream.Recv()).Cursor)
		go func() {
			for {
				cursor.Store(must(stream.Recv()).Cursor)
			}
		}()
	})
	return func() string { return cursor.Load().(string) }
}

// conditionalCaller writes new keys.
func conditionalCaller(conn *grpc.ClientConn) caller {
	client := pb.NewMessagingServiceClient(conn)
	latestCursor := followCursor(client)
	return func(ctx context.Context, _ []byte) error {
		request := &pb.PublishConditionalRequest{Publish: publishRequest([]byte(rand.Text())), Cursor: latestCursor()}
		_, err := client.PublishConditional(ctx, request)
		return err
	}
}

// streamCaller opens a stream. Concurrent callers may share it, because the responses arrive in order.
func streamCaller(conn *grpc.ClientConn) caller {
	stream := must(pb.NewMessagingServiceClient(conn).StreamPublish(context.Background()))
	var sending sync.Mutex
	unanswered := make(chan chan struct{}, *callers)
	go func() {
		for {
			must(stream.Recv())
			close(<-unanswered)
		}
	}()
	return func(ctx context.Context, key []byte) error {
		answered := make(chan struct{})
		sending.Lock()
		unanswered <- answered
		check(stream.Send(&pb.StreamPublishRequest{Publish: publishRequest(key)}))
		sending.Unlock()
		select {
		case <-answered:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func batchingCaller(address string) caller {
	ctx, cluster := nodes.Connect(context.Background(), address)
	batching := publisher.Start(ctx, cluster, *topic)
	return func(_ context.Context, key []byte) error {
		return (<-batching.Publish(&pb.Record{Key: key, Value: value})).Err
	}
}

func kafkaCaller(address string) caller {
	client := must(kgo.NewClient(
		kgo.SeedBrokers(address), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression())))
	return func(ctx context.Context, key []byte) error {
		return client.ProduceSync(ctx, &kgo.Record{Topic: *topic, Key: key, Value: value}).FirstErr()
	}
}

func etcdCaller(conn *grpc.ClientConn) caller {
	return func(ctx context.Context, key []byte) error {
		_, err := callEtcd(ctx, conn, "Put", etcdPut(key, value))
		return err
	}
}

func etcdPut(key, value []byte) []byte {
	return bytesField(bytesField(nil, 1, key), 2, value)
}

func bytesField(message []byte, number protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(message, number, protowire.BytesType), content)
}

func natsCaller(address string) caller {
	conn := must(nats.Connect(address, nats.RetryOnFailedConnect(true), nats.ReconnectWait(100*time.Millisecond)))
	stream := must(conn.JetStream(nats.MaxWait(time.Second)))
	// A new cluster refuses or ignores the request until it has elected a leader.
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		_, err := stream.AddStream(&nats.StreamConfig{Name: *topic, Replicas: 3})
		if err == nil || time.Since(began) > time.Minute {
			check(err)
			break
		}
	}
	return func(ctx context.Context, _ []byte) error {
		_, err := stream.Publish(*topic, value, nats.MsgId(rand.Text()), nats.Context(ctx))
		return err
	}
}
