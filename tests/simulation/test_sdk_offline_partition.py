"""A partition without a leader holds up no other partition of a consumer."""

import pytest

import ottla
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.known_roles import LEADER, OTHER, running


@pytest.mark.virtual_time
async def test_a_consumer_begins_the_partitions_that_have_a_leader_and_later_the_others():
    async with running(replicas=1) as cluster, ottla.Consumer(connect_clients(cluster)) as consumer:
        await cluster.publish("available", partition=0)
        await cluster.publish("offline", partition=1)
        await cluster.kill(OTHER)
        await until(lambda: cluster.broker(LEADER).image.partition(TOPIC, 1).leader < 0, 30, "the fencing")
        consumer.assign([(TOPIC, 0), (TOPIC, 1)])
        assert [record.value for record in await consumer.poll(10)] == [b"available"]
        assert f"{TOPIC}-1 has no leader" in str(consumer.last_error)
        cluster.start_all()
        assert [record.value for record in await consumer.poll(30)] == [b"offline"]
