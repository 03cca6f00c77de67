// Produces, consumes in a group and administers with the API that sarama 1.42 has: `old_sarama BOOTSTRAP`.
// It prints one line per passed check, and panics at a failure.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

const topic, group, count = "old-sarama", "old-sarama-group", 100

// reader is a member that checks and commits all records, and then ends its session.
type reader struct{ done context.CancelFunc }

func (reader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (reader) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (r reader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for number := range count {
		message := <-claim.Messages()
		same(string(message.Value), fmt.Sprint("value ", number))
		session.MarkMessage(message, "")
	}
	session.Commit()
	r.done()
	return nil
}

func same(actual, expected any) {
	if actual != expected {
		panic(fmt.Sprintf("got %v, expected %v", actual, expected))
	}
}

func must[T any](value T, err error) T {
	same(err, nil)
	return value
}

func main() {
	bootstrap := strings.Split(os.Args[1], ",")
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Idempotent = true
	config.Producer.Compression = sarama.CompressionZSTD
	config.Producer.Retry.Max = 100
	config.Metadata.Retry.Max = 100
	config.Net.MaxOpenRequests = 1
	config.Consumer.Offsets.Initial = sarama.OffsetOldest

	admin := must(sarama.NewClusterAdmin(bootstrap, config))
	same(admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 3}, false), nil)
	fmt.Println("PASS create a topic")

	producer := must(sarama.NewSyncProducer(bootstrap, config))
	for number := range count {
		value := sarama.StringEncoder(fmt.Sprint("value ", number))
		_, offset, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: value})
		same(must(offset, err), int64(number))
	}
	fmt.Println("PASS produce")

	member := must(sarama.NewConsumerGroup(bootstrap, group, config))
	session, done := context.WithTimeout(context.Background(), 150*time.Second)
	same(member.Consume(session, []string{topic}, reader{done}), nil)
	same(member.Close(), nil)
	offsets := must(admin.ListConsumerGroupOffsets(group, map[string][]int32{topic: {0}}))
	same(offsets.GetBlock(topic, 0).Offset, int64(count))
	fmt.Println("PASS consume in a group")

	same(must(admin.ListTopics())[topic].ReplicationFactor, int16(3))
	same(must(admin.ListConsumerGroups())[group], "consumer")
	same(must(admin.DescribeConsumerGroups([]string{group}))[0].State, "Empty")
	same(admin.DeleteConsumerGroup(group), nil)
	same(admin.DeleteRecords(topic, map[int32]int64{0: 60}), nil)
	same(admin.DeleteTopic(topic), nil)
	fmt.Println("PASS administer")
}
