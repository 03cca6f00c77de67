package main

import (
	"errors"

	"github.com/IBM/sarama"
)

type ibmSarama struct{}

func (ibmSarama) read(offset int64) {
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	partition := must(must(sarama.NewConsumer(brokers, config)).ConsumePartition(topic, 0, offset))
	for message := range partition.Messages() {
		report(message.Offset, message.Value, nil)
	}
}

func (s ibmSarama) consume(group string) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	for consumer := must(sarama.NewConsumerGroup(brokers, group, config)); ; {
		if err := consumer.Consume(ctx, []string{topic}, s); err != nil {
			report(0, nil, err)
		}
	}
}

func (ibmSarama) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (ibmSarama) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (ibmSarama) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		report(message.Offset, message.Value, nil)
		session.MarkMessage(message, "")
	}
	return nil
}

func (ibmSarama) produce() operation {
	producer := must(sarama.NewSyncProducer(brokers, nil))
	return func(value string) (int64, error) {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(value)})
		return 0, err
	}
}

func (ibmSarama) admin() operation {
	connection := must(sarama.NewClient(brokers, nil))
	admin := must(sarama.NewClusterAdminFromClient(connection))
	return func(name string) (int64, error) {
		if err := admin.CreateTopic(name, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 2}, false); err != nil {
			// sarama would keep calling a dead controller, with Apache Kafka too.
			_, refreshErr := connection.RefreshController()
			return 0, errors.Join(err, refreshErr)
		}
		return connection.GetOffset(topic, 0, sarama.OffsetNewest)
	}
}
