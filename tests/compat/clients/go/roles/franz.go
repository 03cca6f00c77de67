package main

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

type franz struct{}

func (franz) connect(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(brokers...))...))
}

func (f franz) poll(options ...kgo.Opt) {
	for consumer := f.connect(options...); ; {
		fetches := consumer.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) { report(0, nil, err) })
		fetches.EachRecord(func(record *kgo.Record) { report(record.Offset, record.Value, nil) })
	}
}

func (f franz) read(offset int64) {
	partitions := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(offset)}}
	f.poll(kgo.ConsumePartitions(partitions), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

func (f franz) consume(group string) {
	f.poll(kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group))
}

func (f franz) share(group string, mode string) {
	onAck := func(_ *kgo.Client, results kgo.ShareAckResults) { check(results.Error()) }
	options := []kgo.Opt{kgo.ConsumeTopics(topic), kgo.ShareGroup(group), kgo.ShareMaxRecords(2), kgo.ShareAckCallback(onAck)}
	if mode == "record_limit" {
		options = append(options, kgo.ShareMaxRecordsStrict())
	}
	consumer := f.connect(options...)
	acknowledge := func(record *kgo.Record, status kgo.AckStatus) {
		record.Ack(status)
		check(consumer.FlushAcks(ctx))
	}
	statuses := map[string]kgo.AckStatus{
		"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject, "renew": kgo.AckAccept,
	}
	for {
		fetches := consumer.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			value := string(record.Value)
			for renewals := 0; value == "renew" && renewals < 10; renewals++ {
				acknowledge(record, kgo.AckRenew)
				time.Sleep(500 * time.Millisecond)
			}
			acknowledge(record, statuses[value])
			check(output.Encode(map[string]any{
				"offset": record.Offset, "value": value,
				"delivery_count": record.DeliveryCount(), "poll_size": fetches.NumRecords(),
			}))
		}
	}
}

func (f franz) produce() operation {
	producer := f.connect()
	return func(value string) (int64, error) {
		return 0, producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr()
	}
}

func (f franz) admin() operation {
	admin := kadm.NewClient(f.connect())
	return func(name string) (int64, error) {
		if _, err := admin.CreateTopic(ctx, 1, 2, nil, name); err != nil {
			return 0, err
		}
		ends, err := admin.ListEndOffsets(ctx, topic)
		return ends[topic][0].Offset, cmp.Or(err, ends.Error())
	}
}
