"""SDK producers keep their guarantees under random faults.

A failure names its seed: `simulate(run_producers(seed))` repeats it exactly.
"""

import asyncio
import random
from contextlib import suppress

import pytest

from ottla.client.channels import CHANNELS
from ottla.client.errors import ClientError, UnknownOutcomeError
from ottla.client.producer import Producer
from ottla.simulator.channels import CLIENT, SimChannels
from ottla.simulator.loop import simulate
from tests.simulation.brokers import TOPIC, equal_logs, leader_id
from tests.simulation.one_partition import start
from tests.simulation.sdk_producers import run_producers
from tests.support.seeds import seeds


@pytest.mark.parametrize("seed", seeds(20))
def test_a_producer_keeps_its_promises_under_random_faults(seed: int) -> None:
    simulate(run_producers(seed))


@pytest.mark.parametrize("seed", range(3))
def test_a_given_up_record_never_arrives_after_a_later_one(seed: int) -> None:
    """KIP-360: the network still holds a record that has timed out, while the next one takes a new connection."""

    async def run() -> list[str]:
        cluster = await start(seed)
        CHANNELS.set(SimChannels(cluster))
        leader, addresses = leader_id(cluster) or 0, [node.address for node in cluster.nodes]
        async with Producer(addresses, delivery_timeout_s=3, request_timeout_s=1, rng=random.Random(seed)) as producer:
            await (await producer.send(TOPIC, b"1"))
            cluster.cut(CLIENT, leader)
            with pytest.raises(ClientError):
                await (await producer.send(TOPIC, b"2"))
            cluster.heal(CLIENT, leader)
            with suppress(UnknownOutcomeError):
                await (await producer.send(TOPIC, b"3"))
            await (await producer.send(TOPIC, b"4"))
            await asyncio.sleep(4)
        (log,) = await equal_logs(cluster, 1)
        await cluster.stop()
        return list(log.values())

    values = simulate(run())
    assert values == sorted(set(values))


@pytest.mark.level("ci")
def test_equal_seeds_make_equal_runs_of_producers() -> None:
    assert simulate(run_producers(1)) == simulate(run_producers(1))
