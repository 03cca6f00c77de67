// Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
)

// publish stores a record once. All attempts have the same id, which the cluster remembers for five minutes.
func publish(ctx context.Context, cluster *nodes.Nodes, topic string, record *pb.Record) (*pb.PublishedRecord, error) {
	request := &pb.PublishRequest{Topic: topic, Records: []*pb.Record{record}, RequestId: rand.Text()}
	for range 100 {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		response, err := cluster.Current().Publish(attempt, request)
		cancel()
		if err == nil {
			return response.Records[0], nil
		}
		cluster.FailOver(err)
	}
	return nil, errors.New("no node has confirmed the record: it may or may not be stored")
}

func main() {
	ctx, cluster := nodes.Connect(context.Background(), os.Args[1])
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		key, _, _ := strings.Cut(lines.Text(), " ")
		stored, err := publish(ctx, cluster, os.Args[2], &pb.Record{KeyText: key, ValueText: lines.Text()})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(stored.Partition, stored.Offset, lines.Text())
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}
