// A client built only from proto/: idle BOOTSTRAP SECONDS. It sends no records for SECONDS, then checks that a new
// record still travels over the streams that it opened earlier.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	pb "example.com/fruit/ottla/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const lines = 20

var line = strings.Repeat("x", 100_000)

func fail(what ...any) {
	fmt.Println(append([]any{"FAIL"}, what...)...)
	os.Exit(1)
}

func must[T any](value T, err error) T {
	if err != nil {
		fail(err)
	}
	return value
}

func check(err *pb.Error) {
	if err != nil {
		fail(err.Message)
	}
}

func dial(address string) *grpc.ClientConn {
	return must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
}

func leader(ctx context.Context, admin pb.AdminServiceClient, topic string) pb.LogServiceClient {
	found := must(admin.GetMetadata(ctx, &pb.GetMetadataRequest{Topics: []string{topic}}))
	for _, broker := range found.Brokers {
		if broker.NodeId == found.Topics[0].Partitions[0].LeaderId {
			return pb.NewLogServiceClient(dial(fmt.Sprintf("%s:%d", broker.Host, broker.Port)))
		}
	}
	fail("no leader")
	return nil
}

// ask resends the request on a retriable error: the leader may not know the new topic yet.
func ask(stream pb.LogService_StreamProduceClient, request *pb.ProduceRequest) {
	must(0, stream.Send(&pb.StreamProduceRequest{Request: request}))
	for _, part := range must(stream.Recv()).Response.Partitions {
		if part.Error != nil && part.Error.Retriable {
			time.Sleep(time.Duration(part.Error.RetryAfterMs) * time.Millisecond)
			ask(stream, request)
			return
		}
		check(part.Error)
	}
}

func read(stream pb.LogService_StreamFetchClient, count int) (values []string) {
	for len(values) < count {
		message := must(stream.Recv())
		for _, part := range message.Partitions {
			check(part.Error)
			for _, record := range part.Records {
				values = append(values, string(record.Value))
			}
		}
		must(0, stream.Send(&pb.StreamFetchRequest{CreditBytes: message.CreditSpentBytes}))
	}
	return values
}

func main() {
	seconds := must(strconv.Atoi(os.Args[2]))
	topic := fmt.Sprintf("silent-go-%d", os.Getpid())
	ctx := context.Background()
	admin := pb.NewAdminServiceClient(dial(os.Args[1]))
	check(must(admin.CreateTopics(ctx, &pb.CreateTopicsRequest{
		Topics: []*pb.NewTopic{{Name: topic, Partitions: 1}},
	})).Topics[0].Error)
	log := leader(ctx, admin, topic)
	produce := must(log.StreamProduce(ctx))
	send := func(value string) {
		ask(produce, &pb.ProduceRequest{Partitions: []*pb.PartitionProduce{{
			Topic: topic, Records: []*pb.Record{{Value: []byte(value)}},
		}}})
	}
	for range lines {
		send(line)
	}

	fetch := must(log.StreamFetch(ctx))
	must(0, fetch.Send(&pb.StreamFetchRequest{
		Subscribe:   []*pb.FetchPartition{{Topic: topic}},
		Form:        pb.RecordForm_RECORD_FORM_PLAIN,
		CreditBytes: 1 << 20,
	}))
	for _, value := range read(fetch, lines) {
		if value != line {
			fail("other records came")
		}
	}
	later := make(chan string)
	go func() { later <- read(fetch, 1)[0] }()
	// Send empty requests, which get empty responses, so that no proxy closes the produce stream as idle.
	for range seconds / 5 {
		ask(produce, &pb.ProduceRequest{})
		time.Sleep(5 * time.Second)
	}
	send("after the silence")
	if found := <-later; found != "after the silence" {
		fail("found", found)
	}
	fmt.Println("PASS goes on after a silence")
}
