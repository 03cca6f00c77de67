"""A producer survives failed leader lookups."""

import asyncio

import grpc
import grpc.aio
import pytest

from ottla.client.batches import EPOCH_MAX, MAX_IN_FLIGHT, Batch, Delivery, PartitionQueue
from ottla.client.cluster_view import ClusterView, Leader, TopicView
from ottla.client.errors import NoBrokerError
from ottla.client.producer import Producer
from ottla.client.unreported_failures import UnreportedFailures


def test_an_odd_answer_of_a_node_or_a_proxy_does_not_end_the_producer(monkeypatch: pytest.MonkeyPatch) -> None:
    again = asyncio.Event()
    asked: list[object] = []

    async def refresh(_view: ClusterView, topics: object) -> None:
        asked.append(topics)
        if len(asked) > 1:
            again.set()
        nothing = grpc.aio.Metadata()
        raise grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, nothing, nothing, "RST_STREAM")

    async def run() -> None:
        producer = Producer("127.0.0.1:1", idempotent=False)
        producer._view.topics["t"] = TopicView("id", leaders=[Leader(-1, 0)])
        await producer._background.start()
        await producer._sender.start()
        delivery = await producer.send("t", b"x")
        delivery.batch.done.add_done_callback(lambda _: again.set())
        await again.wait()
        assert not delivery.done()
        await producer._background.stop()

    monkeypatch.setattr(ClusterView, "refresh", refresh)
    asyncio.run(run())


def in_flight(queue: PartitionQueue, count: int) -> list[Batch]:
    """Return `count` in-flight batches with one record each."""
    found = []
    for _ in range(count):
        queue.append(0.0, 1, 1, 0, None, b"x", ())
        found.append(queue.take_batch())
    return found


async def test_no_batch_is_sent_that_would_make_the_broker_forget_an_unresolved_one() -> None:
    queue = PartitionQueue("t", 0, UnreportedFailures())
    queue.identity = (7, 0)
    first, *acknowledged = in_flight(queue, MAX_IN_FLIGHT)
    for batch in acknowledged:
        queue.finished(batch)
    queue.append(0.0, 1, 1, 0, None, b"x", ())
    assert queue.ready_at_s(0, 1) is None
    queue.finished(first)
    assert queue.ready_at_s(0, 1) == 0


@pytest.mark.parametrize(("identity", "following"), [(None, None), ((7, 0), (7, 1)), ((7, EPOCH_MAX), None)])
def test_a_partition_uses_the_next_epoch_until_epochs_run_out(
    identity: tuple[int, int] | None, following: tuple[int, int] | None
) -> None:
    queue = PartitionQueue("t", 0, UnreportedFailures())
    queue.identity = identity
    assert queue.next_epoch == following


async def test_a_delivery_that_fails_after_a_cancelled_wait_logs_nothing(caplog: pytest.LogCaptureFixture) -> None:
    batch = Batch("t", 0, 0.0, UnreportedFailures())
    delivery = Delivery(batch, 0, 0)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await delivery
    asyncio.get_running_loop().call_soon(batch.failed, ValueError("refused"))
    with pytest.raises(ValueError, match="refused"):
        await delivery
    assert not caplog.messages


@pytest.mark.parametrize(("is_in_doubt", "next_batch"), [(False, ((7, 1), 0)), (True, ((7, 0), 1))])
async def test_after_a_batch_was_given_up_the_next_takes_a_new_epoch_unless_it_may_be_in_the_log(
    is_in_doubt, next_batch
):
    queue = PartitionQueue("t", 0, UnreportedFailures())
    queue.identity = (7, 0)
    first, second = in_flight(queue, 2)
    queue.finished(first)
    queue.may_have_gap, second.in_doubt = True, is_in_doubt
    queue.append(0.0, 1, 1, 0, None, b"x", ())
    assert queue.ready_at_s(0, 1) is None
    queue.rewind()
    assert (queue.take_batch().identity, second.sequence) == next_batch


async def test_a_batch_is_still_retried_after_thousands_of_failures():
    sender = Producer("127.0.0.1:1")._sender
    queue = sender.queue("t", 0)
    batches, queue.failures = in_flight(queue, 1), 5000
    sender._refused(queue, batches[0], NoBrokerError("down"))
    assert list(queue.waiting) == batches
