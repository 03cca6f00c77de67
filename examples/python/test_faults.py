"""Cuts the power, and answers requests with errors."""

import confluent_kafka


def test_nothing_acknowledged_is_lost(ottla_cluster):
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["kept"])
    with ottla_cluster.power_cut():
        pass
    assert len(ottla_cluster.read(topic, 1)) == 1


def test_a_refusal_is_no_loss(ottla_cluster):
    topic = ottla_cluster.topic()
    producer = confluent_kafka.Producer({"bootstrap.servers": ottla_cluster.kafka})
    with ottla_cluster.intercept("Produce", error="NOT_ENOUGH_REPLICAS", times=2) as hits:
        producer.produce(topic, b"paid")
        producer.flush()
    assert hits.count == 2
    assert len(ottla_cluster.read(topic)) == 1
