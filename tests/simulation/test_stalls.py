"""Stalls of an overloaded host: leases lapse, and producers do not learn what became of their batches."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from ottla.chaos.scenario_files import load_scenario
from ottla.chaos.simulation import simulate_scenario
from ottla.client.channels import CHANNELS
from ottla.client.errors import BrokerError, DeliveryTimeoutError, UnknownOutcomeError
from ottla.client.producer import Producer
from ottla.cluster.errors import NotEnoughReplicasError, NotLeaderOrFollowerError
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, Produced
from ottla.errors import OttlaError
from ottla.records.batch import parse_header
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from ottla.storage.errors import BatchTooLargeError
from tests.simulation.brokers import TOPIC
from tests.simulation.one_partition import leading, produce, start
from tests.storage.batches import values_of
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

SESSION_S = 1.3
LAPSED = NotLeaderOrFollowerError("the lease has expired")


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(8))
def test_no_record_is_lost_duplicated_or_reordered(seed: int) -> None:
    verdict = simulate_scenario(load_scenario("stalls", seed=seed)).verdict
    assert verdict.result == "pass", verdict.explanation


async def stall(cluster: SimCluster, node: int, seconds: float) -> None:
    cluster.pause(node)
    await asyncio.sleep(seconds)
    cluster.resume(node)


@pytest.mark.parametrize("sessions", [1.1, 10])
async def test_the_only_voter_keeps_its_lease_through_a_stall(sessions: float) -> None:
    cluster = await start(1, nodes=1)
    broker, ends = await leading(cluster), list[None]()
    broker.lease.on_lapse.add(lambda: ends.append(None))
    offset = broker.image.offset
    await stall(cluster, 1, sessions * SESSION_S)
    await produce(broker, ACKS_ALL, 1.0)
    await asyncio.sleep(2 * SESSION_S)
    assert (ends, broker.image.offset) == ([], offset)
    await cluster.stop()


async def test_the_only_voter_is_fenced_when_it_asks_for_it() -> None:
    cluster = await start(1, nodes=1)
    broker = await leading(cluster)
    broker.lease.give_up()
    await until(lambda: broker.image.brokers[1].fenced, 2.0, "its fencing")
    await cluster.stop()


async def test_a_controller_with_other_voters_loses_its_lease_through_a_stall() -> None:
    cluster = await start(1)
    (controller,) = (broker for broker in cluster.brokers() if broker.controller.active)
    await stall(cluster, controller.node_id, 1.1 * SESSION_S)
    assert not controller.lease.holds
    await cluster.stop()


Fate = tuple[bool, OttlaError | None]
"""What becomes of an attempt: whether the leader appends the batch, and the error in its response."""


async def send_with_fates(
    count: int, fate_of: Callable[[int, int, int], Fate], delivery_timeout_s: float = 60, pause_s: float = 0
) -> tuple[list[BaseException | None], list[int]]:
    """Send `count` batches with the SDK. Returns the error of each, and the batches in the log.

    fate_of: takes the producer epoch, the sequence and the number of the attempt.
    """
    cluster = await start(1, nodes=1)
    CHANNELS.set(SimChannels(cluster))
    broker, attempts = await leading(cluster), list[tuple[int, int]]()
    append_records = broker.produce.append_records

    def append_with_fate(caller: Any, requests: Sequence[PartitionBatches], acks: int, *_: Any) -> list[Produced]:
        header = parse_header(requests[0].batches)
        attempts.append((header.producer_epoch, header.base_sequence))
        is_appended, error = fate_of(*attempts[-1], attempts.count(attempts[-1]))
        results = append_records(caller, requests, acks) if is_appended else []
        return results if error is None or (results and results[0].error) else [Produced(TOPIC, 0, error)]

    broker.produce.append_records = append_with_fate
    async with Producer(cluster.address(1), batch_size=1, delivery_timeout_s=delivery_timeout_s) as producer:
        deliveries = []
        for number in range(count):
            deliveries.append(await producer.send(TOPIC, b"%d" % number))
            await asyncio.sleep(pause_s)
        await asyncio.wait([delivery.batch.done for delivery in deliveries])
        errors = [delivery.exception() for delivery in deliveries]
    values = values_of(broker.partitions.serve(TOPIC, 0).log)
    await cluster.stop()
    return errors, [int(value or b"") for value in values]


def test_the_sdk_appends_a_batch_once_although_only_later_ones_are_acknowledged() -> None:
    def fate_of(epoch: int, sequence: int, attempt: int) -> Fate:
        return True, LAPSED if (epoch, sequence) == (0, 0) and attempt <= 3 else None

    assert simulate(send_with_fates(12, fate_of)) == ([None] * 12, list(range(12)))


def test_the_sdk_does_not_send_a_batch_in_doubt_in_the_next_epoch() -> None:
    """Batch 1 times out, which leaves a gap. Batch 2 may be in another leader's log, and batch 3 is in none."""

    def fate_of(epoch: int, sequence: int, attempt: int) -> Fate:
        if (epoch, sequence) == (0, 1):
            return False, NotEnoughReplicasError("too few replicas")
        return (False, LAPSED) if (epoch, sequence, attempt) == (0, 2, 1) else (True, None)

    errors, values = simulate(send_with_fates(4, fate_of, delivery_timeout_s=5, pause_s=2))
    assert [error and type(error) for error in errors] == [None, DeliveryTimeoutError, UnknownOutcomeError, None]
    assert values == [0, 3]


@pytest.mark.parametrize(("first", "expected"), [((True, LAPSED), UnknownOutcomeError), (None, BrokerError)])
def test_the_sdk_reports_a_refusal_only_if_no_attempt_can_have_succeeded(
    first: Fate | None, expected: type[Exception]
) -> None:
    def fate_of(_epoch: int, _sequence: int, attempt: int) -> Fate:
        return first if first and attempt == 1 else (False, BatchTooLargeError("the limit was lowered"))

    (error,), _ = simulate(send_with_fates(1, fate_of))
    assert type(error) is expected
    assert "the limit was lowered" in str(error)


def test_the_sdk_does_not_send_delayed_records_in_doubt_under_another_request_id(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    request_ids: list[str] = []

    async def publish(_self: object, _caller: object, request: Any, _time_left_s: object) -> None:
        request_ids.append(request.request_id)
        raise LAPSED if len(request_ids) == 1 else BatchTooLargeError("the limit was lowered")

    async def run() -> list[BaseException | None]:
        cluster = await start(1, nodes=1)
        CHANNELS.set(SimChannels(cluster))
        async with Producer(cluster.address(1)) as producer:
            deliveries = [await producer.send(TOPIC, b"x", key=b"k", delay="1m") for _ in range(2)]
            errors = await asyncio.gather(*deliveries, return_exceptions=True)
        await cluster.stop()
        return [error if isinstance(error, BaseException) else None for error in errors]

    monkeypatch.setattr(GrpcPublish, "publish", publish)
    assert [type(error) for error in simulate(run())] == [UnknownOutcomeError] * 2
    assert len(set(request_ids)) == 1
