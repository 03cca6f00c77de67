package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	pb "example.com/fruit/ottla/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
)

const topic = "from-go"

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func dial(address string) *grpc.ClientConn {
	return must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
}

// Returns a client for the partition's leader, to which records are produced and from which they are fetched.
func leader(ctx context.Context, admin pb.AdminServiceClient) pb.LogServiceClient {
	found := must(admin.GetMetadata(ctx, &pb.GetMetadataRequest{Topics: []string{topic}}))
	for _, broker := range found.Brokers {
		if broker.NodeId == found.Topics[0].Partitions[0].LeaderId {
			return pb.NewLogServiceClient(dial(fmt.Sprintf("%s:%d", broker.Host, broker.Port)))
		}
	}
	log.Fatal("no leader")
	return nil
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	bootstrap := "127.0.0.1:19091"
	if len(os.Args) > 1 {
		bootstrap = os.Args[1]
	}
	connection := dial(bootstrap)
	health := must(grpc_health_v1.NewHealthClient(connection).Check(ctx, &grpc_health_v1.HealthCheckRequest{}))
	fmt.Println("health", health.Status)

	admin := pb.NewAdminServiceClient(connection)
	created := must(admin.CreateTopics(ctx, &pb.CreateTopicsRequest{
		Topics: []*pb.NewTopic{{Name: topic, Partitions: 1}},
	})).Topics[0]
	if err := created.Error; err != nil && err.Code != pb.ErrorCode_ERROR_CODE_TOPIC_ALREADY_EXISTS {
		log.Fatal(err.Message)
	}

	client := leader(ctx, admin)
	producer := must(client.InitProducerId(ctx, &pb.InitProducerIdRequest{}))
	stream := must(client.StreamProduce(ctx))
	for sent := int32(0); sent < 3; {
		// A retry has the same sequence, so the records are appended only once.
		must(0, stream.Send(&pb.StreamProduceRequest{CorrelationId: int64(sent), Request: &pb.ProduceRequest{
			Partitions: []*pb.PartitionProduce{{
				Topic:   topic,
				Records: []*pb.Record{{Key: []byte("apple"), Value: fmt.Appendf(nil, "number %d", sent)}},
				Sequence: &pb.ProducerSequence{
					ProducerId: producer.ProducerId, ProducerEpoch: producer.ProducerEpoch, BaseSequence: sent,
				},
			}},
		}}))
		answer := must(stream.Recv()).Response.Partitions[0]
		switch {
		case answer.Error == nil:
			fmt.Println("acknowledged at offset", answer.BaseOffset)
			sent++
		case answer.Error.Retriable:
			time.Sleep(time.Duration(answer.Error.RetryAfterMs) * time.Millisecond)
			client = leader(ctx, admin)
			stream = must(client.StreamProduce(ctx))
		default:
			log.Fatal(answer.Error.Message)
		}
	}

	latest := must(client.ListOffsets(ctx, &pb.ListOffsetsRequest{
		Queries: []*pb.OffsetQuery{{Topic: topic, Spec: pb.OffsetSpec_OFFSET_SPEC_LATEST}},
	})).Offsets[0].Offset
	fmt.Println("latest offset", latest)

	// The server sends no more bytes than the granted credit. Return the credit after reading a message.
	fetch := must(client.StreamFetch(ctx))
	must(0, fetch.Send(&pb.StreamFetchRequest{
		Subscribe:   []*pb.FetchPartition{{Topic: topic, Offset: 0}},
		Form:        pb.RecordForm_RECORD_FORM_PLAIN,
		CreditBytes: 1 << 20,
	}))
	for next := int64(0); next < latest; {
		message := must(fetch.Recv())
		for _, part := range message.Partitions {
			if part.Error != nil {
				log.Fatal(part.Error.Message)
			}
			for _, record := range part.Records {
				fmt.Println(record.Offset, string(record.Key), string(record.Value))
			}
			next = part.NextOffset
		}
		must(0, fetch.Send(&pb.StreamFetchRequest{CreditBytes: message.CreditSpentBytes}))
	}
}
