"""What a chaos test does to a real cluster over the Kafka protocol."""

from contextlib import closing

from ottla.chaos.targets.kafka_admin import KafkaTargetAdmin
from ottla.errors import ErrorCode
from ottla.topic_files.kafka_snapshot import read_for_export
from tests.support.refusals import raises_code


async def test_a_topic_is_described_trimmed_and_deleted(ottla_cluster):
    admin, topic = (
        KafkaTargetAdmin(ottla_cluster.kafka),
        ottla_cluster.topic(partitions=1, configs={"retention.ms": "5000000"}),
    )
    ottla_cluster.send(topic, ["a", "b"])
    with closing(admin.client):
        assert (await read_for_export(admin.client)).topics[topic].partitions == 1
        assert (await admin.topic_config(topic))["retention.ms"] == "5000000"
        assert await admin.produces_below_acks_all(ottla_cluster.leader_of(topic), topic) == 0
        assert not any(name.startswith(topic) for name in await admin.under_replicated_partitions())
        with raises_code(ErrorCode.TOPIC_ALREADY_EXISTS):
            await admin.create_topic(topic, 1, 1, {})
        await admin.delete_records(topic, 0, 1)
        assert [record.value for record in ottla_cluster.read(topic)] == [b"b"]
        await admin.delete_topic(topic)
