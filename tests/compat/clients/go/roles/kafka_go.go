package main

import (
	"bytes"
	"cmp"

	"github.com/segmentio/kafka-go"
)

type kafkaGo struct{}

func (kafkaGo) read(offset int64) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, IsolationLevel: kafka.ReadCommitted})
	for check(reader.SetOffset(offset)); ; {
		// kafka-go returns transaction markers as records, with Apache Kafka too. Their values begin with version 0.
		if message, err := reader.FetchMessage(ctx); !bytes.HasPrefix(message.Value, []byte{0, 0}) {
			report(message.Offset, message.Value, err)
		}
	}
}

// ReadMessage would drop a record whose commit fails, with Apache Kafka too.
func (kafkaGo) consume(group string) {
	for reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: group}); ; {
		message, err := reader.FetchMessage(ctx)
		if report(message.Offset, message.Value, err); err != nil {
			continue
		}
		if err := reader.CommitMessages(ctx, message); err != nil {
			report(0, nil, err)
		}
	}
}

func (kafkaGo) produce() operation {
	// By default, the writer holds each record for a second, and asks for no acknowledgement.
	writer := kafka.Writer{Addr: kafka.TCP(brokers...), Topic: topic, BatchSize: 1, RequiredAcks: kafka.RequireAll}
	return func(value string) (int64, error) {
		return 0, writer.WriteMessages(ctx, kafka.Message{Value: []byte(value)})
	}
}

func (kafkaGo) admin() operation {
	admin := kafka.Client{Addr: kafka.TCP(brokers...)}
	return func(name string) (int64, error) {
		topics := []kafka.TopicConfig{{Topic: name, NumPartitions: 1, ReplicationFactor: 2}}
		created, err := admin.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: topics})
		if err != nil {
			return 0, err
		}
		query := map[string][]kafka.OffsetRequest{topic: {kafka.LastOffsetOf(0)}}
		ends, err := admin.ListOffsets(ctx, &kafka.ListOffsetsRequest{Topics: query})
		if err != nil {
			return 0, err
		}
		end := ends.Topics[topic][0]
		return end.LastOffset, cmp.Or(created.Errors[name], end.Error)
	}
}
