"""Sends and reads records in a test, and waits for conditions."""


def test_a_worker_reads_everything(ottla_cluster, ottla_consumer):
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["text", b"bytes", {"json": True}, ("key", "value")])
    ottla_consumer.subscribe([topic])
    assert len(ottla_consumer.poll(10)) == 4
    ottla_consumer.commit()
    assert all(ottla_cluster.lag(group) == 0 for group in ottla_cluster.groups)


def test_the_group_catches_up(ottla_cluster, ottla_consumer):
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["one", "two"])
    ottla_consumer.subscribe([topic])
    ottla_consumer.poll(10)
    ottla_consumer.commit()
    ottla_cluster.wait_until(lambda: ottla_cluster.in_sync(topic), timeout=10)
