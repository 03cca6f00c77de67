// Round-trips one record over SASL_SSL and prints its value: `secure franz|sarama BOOTSTRAP CA USER PASSWORD TOPIC`.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ca, err := os.ReadFile(os.Args[3])
	check(err)
	trust := &tls.Config{RootCAs: x509.NewCertPool()}
	trust.RootCAs.AppendCertsFromPEM(ca)
	run := map[string]func([]string, *tls.Config, string, string, string) []byte{"franz": withFranz, "sarama": withSarama}
	fmt.Printf("%s\n", run[os.Args[1]](strings.Split(os.Args[2], ","), trust, os.Args[4], os.Args[5], os.Args[6]))
}

func withFranz(bootstrap []string, trust *tls.Config, user, password, topic string) []byte {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(bootstrap...),
		kgo.DialTLSConfig(trust),
		kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()),
		kgo.ConsumerGroup(topic),
		kgo.ConsumeTopics(topic),
	)
	check(err)
	defer client.Close()
	check(client.ProduceSync(context.Background(), &kgo.Record{Topic: topic, Value: []byte("secret")}).FirstErr())
	fetches := client.PollRecords(context.Background(), 1)
	check(fetches.Err())
	return fetches.Records()[0].Value
}

// sarama needs another library for SCRAM, so it logs in with PLAIN.
func withSarama(bootstrap []string, trust *tls.Config, user, password, topic string) []byte {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Net.TLS.Enable, config.Net.TLS.Config = true, trust
	config.Net.SASL.Enable, config.Net.SASL.User, config.Net.SASL.Password = true, user, password
	client, err := sarama.NewClient(bootstrap, config)
	check(err)
	producer, err := sarama.NewSyncProducerFromClient(client)
	check(err)
	_, _, err = producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder("secret")})
	check(err)
	consumer, err := sarama.NewConsumerFromClient(client)
	check(err)
	partition, err := consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	check(err)
	return (<-partition.Messages()).Value
}
