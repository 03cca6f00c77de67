package main

import (
	"cmp"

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
