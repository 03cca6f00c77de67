// Starts Ottla with the Kafka module of Testcontainers, and prints a record that a group has consumed.
package main

import (
	"context"
	"fmt"
	"time"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	ctx := context.Background()
	container, err := kafka.Run(ctx, "ottla")
	check(err)
	defer container.Terminate(ctx)
	brokers, err := container.Brokers(ctx)
	check(err)
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation(), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	check(err)
	check(client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("apple")}).FirstErr())
	fetches := client.PollFetches(ctx)
	check(fetches.Err())
	fmt.Println("consumed", string(fetches.Records()[0].Value))
	client.Close()

	// The exit code is 137 if SIGTERM has not reached the node.
	timeout := time.Minute
	check(container.Stop(ctx, &timeout))
	state, err := container.State(ctx)
	check(err)
	fmt.Println("exit code", state.ExitCode)
}
