"""When a nacked record returns, and what is known about its failure."""

import asyncio
from collections.abc import Sequence

import pytest

from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.retries.core import dead_letter_records
from ottla.retries.core.dead_letter_records import DeadLetterRecord
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.messages.queues import Queue, job_queue, next_records, now_s
from tests.simulation.messages.test_leases import change_coordinator

pytestmark = pytest.mark.virtual_time

DECLINED = pb.FailureReason(name="CardDeclined", message="no funds: try another card")


async def dead_letter_reason(queue: Queue) -> tuple[str, str]:
    (received,) = await queue.dead_letters()
    headers = [(header.key, header.value) for header in received.record.headers]
    letter = dead_letter_records.read(0, 0, None, None, headers)
    assert isinstance(letter, DeadLetterRecord)
    return letter.reason.exception, letter.reason.message


async def test_the_default_delay_doubles_from_a_second_to_a_minute() -> None:
    async with job_queue("job") as queue:
        records: Sequence[pb.ReceivedRecord] = await queue.pull()
        shares = []
        for longest_s in (1, 2, 4, 8, 16, 32, 60, 60):
            await queue.nack(records, delay_ms=0)
            began_s = now_s()
            while not (records := await queue.pull()):
                pass
            shares.append((now_s() - began_s) / longest_s)
        assert all(0.79 < share < 1.1 for share in shares), shares
        assert len({round(share, 2) for share in shares[2:]}) > 2, "the delays have jitter"


@pytest.mark.parametrize(("delay_ms", "expected_s"), [(0, 0.9), (1, 0), (3000, 3)])
async def test_a_stream_gets_a_nacked_record_again_with_its_reason(delay_ms: int, expected_s: float) -> None:
    async with job_queue("job") as queue, queue.stream() as line:
        (first,) = await next_records(line)
        assert not first.HasField("last_failure")
        line.say(pb.ConsumeRequest(nack=[pb.Nack(ack_id=first.ack_id, delay_ms=delay_ms, reason=DECLINED)]))
        began_s = now_s()
        (second,) = await next_records(line)
        assert now_s() - began_s == pytest.approx(expected_s, abs=0.15)
        assert second.last_failure == DECLINED


@pytest.mark.parametrize("change", ["none", "stop"])
@pytest.mark.parametrize("delay_ms", [1, 10_000])
async def test_a_reason_reaches_the_next_delivery_and_the_dead_letter(delay_ms: int, change: str) -> None:
    async with job_queue("job") as queue:
        await queue.nack(await queue.pull(), delay_ms, reason=DECLINED)
        await change_coordinator(queue, change)
        (second,) = await queue.pull(max_deliveries=2)
        assert second.last_failure == DECLINED
        await queue.nack([second], reason=pb.FailureReason(name="std::io::Error", message="last"))
        await asyncio.sleep(1)
        assert await dead_letter_reason(queue) == ("std::io::Error", "last")


@pytest.mark.parametrize("limit", [0, 5])
@pytest.mark.parametrize("cause", ["Nacked", "DeadlineMissed"])
async def test_the_next_delivery_names_the_cause_without_a_reason(cause: str, limit: int) -> None:
    async with job_queue("job") as queue:
        await queue.nack(await queue.pull(), reason=DECLINED)
        records = await queue.pull(max_deliveries=limit)
        if cause == "Nacked":
            await queue.nack(records)
        assert [each.last_failure.name for each in await queue.pull()] == [cause]


@pytest.mark.parametrize("cause", ["Nacked", "Rejected", "DeadlineMissed", "StreamEnded", "Expired"])
async def test_a_dead_letter_names_the_cause_without_a_reason(cause: str) -> None:
    async with job_queue() as queue:
        await queue.publish("job", ttl_ms=1 if cause == "Expired" else 0)
        if cause == "StreamEnded":
            async with queue.stream(max_deliveries=1) as line:
                await next_records(line)
        else:
            records = await queue.pull(max_deliveries=1, dead_letter_expired=True)
            if cause != "DeadlineMissed":
                await queue.nack(records, reject=cause == "Rejected")
        await asyncio.sleep(3)
        assert (await dead_letter_reason(queue))[0] == cause


async def test_a_long_reason_is_cut() -> None:
    async with job_queue("job") as queue:
        reason = pb.FailureReason(name="no such\ncard" + "n" * 1000, message="é" * 100_000)
        name = "no_such_card".ljust(100, "n")
        await queue.nack(await queue.pull(), reason=reason)
        (second,) = await queue.pull()
        assert second.last_failure == pb.FailureReason(name=name, message="é" * 398)
        await queue.nack([second], reason=reason, reject=True)
        await asyncio.sleep(1)
        assert await dead_letter_reason(queue) == (name, "é" * 1000)


@pytest.mark.parametrize("change", ["none", "stop"])
@pytest.mark.parametrize("delay_ms", [1, 10_000])
async def test_postponing_uses_up_no_delivery(delay_ms: int, change: str) -> None:
    async with job_queue() as queue:
        await queue.publish("job", "behind", key="k")
        ack_ids = set()
        for number in range(6):
            (record,) = await queue.pull(max_deliveries=2)
            assert (record.record.value_text, record.delivery) == ("job", 1)
            ack_ids.add(record.ack_id)
            await queue.nack([record], delay_ms, postpone=True)
            if number == 3:
                await change_coordinator(queue, change)
        assert len(ack_ids) == 6, "a repeated request must not end a later lease"
        for delivery in (1, 2):
            (record,) = await queue.pull(max_deliveries=2)
            assert (record.record.value_text, record.delivery) == ("job", delivery)
            await queue.nack([record])
        assert await queue.work() == ["behind"]
        (letter,) = await queue.dead_letters()
        headers = [(header.key, header.value) for header in letter.record.headers]
        dead = dead_letter_records.read(0, 0, None, None, headers)
        assert isinstance(dead, DeadLetterRecord)
        assert dead.reason.attempts == 2


@pytest.mark.parametrize("order", [pb.DELIVERY_ORDER_BY_KEY, pb.DELIVERY_ORDER_PIPELINED])
async def test_a_stream_postpones_its_only_delivery(order: pb.DeliveryOrder.ValueType) -> None:
    async with job_queue("job") as queue, queue.stream(max_deliveries=1, order=order) as line:
        (record,) = await next_records(line)
        for _ in range(5):
            line.say(pb.ConsumeRequest(nack=[pb.Nack(ack_id=record.ack_id, delay_ms=3000, postpone=True)]))
            began_s = now_s()
            (record,) = await next_records(line)
            assert (record.delivery, now_s() - began_s) == (1, pytest.approx(3.2, abs=0.25))


async def test_a_nack_cannot_both_postpone_and_reject() -> None:
    async with job_queue("job") as queue:
        with pytest.raises(InvalidRequestError, match="both postpone and reject"):
            await queue.nack(await queue.pull(), postpone=True, reject=True)
