"""A stream that sends requests without waiting for responses shares rounds and writes; other streams do not wait.

A client that does not read its responses holds up only itself.
"""

import asyncio
import sys
import tracemalloc
from collections.abc import Iterable
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.cluster.counters import RequestDurations
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.listeners.grpc.handlers.messaging import stream_publish
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish
from ottla.cluster.messaging.publishing.rounds import Outcome
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.simulator.loop import simulate
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock
from tests.support.dispatchers import ScriptedCall, stream_of

COMMIT_S = 0.01


async def submit_times(requests: int, interval_s: float) -> list[float]:
    """Send requests on one stream, check the order of the responses, and return when each request was submitted."""
    loop, times_s, offsets = asyncio.get_running_loop(), list[float](), list[int]()
    request = pb.StreamPublishRequest(publish=pb.PublishRequest(topic="t", records=[log_pb2.Record(value=b"v")]))
    messages, began_s = [None, *[request] * requests], loop.time()

    async def read() -> object:
        await asyncio.sleep(interval_s)
        return messages.pop()

    async def write(response: pb.StreamPublishResponse) -> None:
        offsets.append(response.published.records[0].offset)

    def submit(*_: object) -> Outcome:
        outcome: Outcome = loop.create_future()
        loop.call_later(COMMIT_S, outcome.set_result, len(times_s))
        times_s.append(loop.time() - began_s)
        return outcome

    service: Any = Mock(partitions=AsyncMock(return_value=1), check_size=AsyncMock(), submit=submit)
    publish = GrpcPublish(service, SetClock(), RequestDurations(), Mock(clock=SetClock()), RequestMemory())
    await stream_publish.serve(publish, ANYBODY, Mock(read=read, write=write))
    assert offsets == list(range(requests))
    assert publish.memory.held_bytes == 0
    return times_s


def test_a_request_never_waits_for_later_ones() -> None:
    assert simulate(submit_times(200, interval_s=0.0002)) == pytest.approx([0.0002 * n for n in range(1, 201)])


async def writes_of(commits_s: list[float]) -> list[tuple[float, int]]:
    """Send requests whose commits take these times. Returns the time and the offset of each response."""
    loop, commits = asyncio.get_running_loop(), enumerate(commits_s)
    request = pb.StreamPublishRequest(publish=pb.PublishRequest(topic="t", records=[log_pb2.Record(value=b"v")]))
    stream = ScriptedCall([*[request] * len(commits_s), None])

    def submit(*_: object) -> Outcome:
        outcome: Outcome = loop.create_future()
        offset, commit_s = next(commits)
        loop.call_later(commit_s, outcome.set_result, offset)
        return outcome

    service: Any = Mock(partitions=AsyncMock(return_value=1), check_size=AsyncMock(), submit=submit)
    publish = GrpcPublish(service, SetClock(), RequestDurations(), Mock(clock=SetClock()), RequestMemory())
    await stream_publish.serve(publish, ANYBODY, stream_of("StreamPublish", stream))
    assert publish.memory.held_bytes == 0
    return [
        (time_s, pb.StreamPublishResponse.FromString(data).published.records[0].offset)
        for time_s, data in stream.responses
    ]


def test_responses_leave_in_the_order_of_their_requests() -> None:
    assert simulate(writes_of([3, 2, 1, 5, 4])) == [(3, 0), (3, 1), (3, 2), (5, 3), (5, 4)]


def test_no_response_waits_for_a_later_one() -> None:
    assert simulate(writes_of([*range(20)])) == [(number, number) for number in range(20)]


class Publisher:
    """A client that sends its requests at once, and reads no response until `reads` is set."""

    def __init__(self, requests: Iterable[pb.StreamPublishRequest]) -> None:
        self.outcomes: list[Outcome] = []
        self.responses: list[pb.StreamPublishResponse] = []
        self.reads = asyncio.Event()
        self._requests = iter(requests)
        service: Any = Mock(partitions=AsyncMock(return_value=1), check_size=self._check_size, submit=self._submit)
        publish = GrpcPublish(service, SetClock(), RequestDurations(), Mock(clock=SetClock()), RequestMemory())
        self.memory = publish.memory
        stream: Any = Mock(read=self._read, write=self._write)
        self.call = asyncio.create_task(stream_publish.serve(publish, ANYBODY, stream))

    async def _read(self) -> pb.StreamPublishRequest | None:
        return next(self._requests, None)

    async def _write(self, response: pb.StreamPublishResponse) -> None:
        await self.reads.wait()
        self.responses.append(response)

    async def _check_size(self, *_: object) -> None:
        """A mock would keep the batch."""

    def _submit(self, *_: object) -> Outcome:
        self.outcomes.append(asyncio.get_running_loop().create_future())
        return self.outcomes[-1]

    async def commit_all(self) -> None:
        """Commit batches until the node submits no more."""
        await until_idle()
        while not all(outcome.done() for outcome in self.outcomes):
            for offset, outcome in enumerate(self.outcomes):
                if not outcome.done():
                    outcome.set_result(offset)
            await until_idle()


async def until_idle() -> None:
    """Simulated time passes only while nothing else can run."""
    await asyncio.sleep(1)


def request_with(records: int) -> pb.StreamPublishRequest:
    return pb.StreamPublishRequest(publish=pb.PublishRequest(topic="t", records=[log_pb2.Record(value=b"v")] * records))


def test_a_request_is_released_when_its_outcome_is_known() -> None:
    async def run() -> None:
        client, size = Publisher([request_with(1)] * 3), request_with(1).ByteSize()
        await until_idle()
        for number, running in (2, 2), (0, 1), (1, 0):
            client.outcomes[number].set_result(number)
            await until_idle()
            assert client.memory.held_bytes == running * size
        client.reads.set()
        await client.call
        assert [response.published.records[0].offset for response in client.responses] == [0, 1, 2]

    simulate(run())


@pytest.mark.parametrize("is_refused", [True, False], ids=["refused", "failed"])
def test_an_error_behind_an_unread_response_holds_no_bytes(is_refused: bool) -> None:
    async def run() -> None:
        client = Publisher([request_with(1), request_with(0 if is_refused else 1), request_with(1)])
        await until_idle()
        if not is_refused:
            client.outcomes[1].set_result(InvalidRequestError("the leader refuses it"))
        await client.commit_all()
        assert client.memory.held_bytes == 0
        client.reads.set()
        with pytest.raises(InvalidRequestError):
            await client.call
        assert len(client.responses) == 1

    simulate(run())


@pytest.mark.parametrize(("records", "accepted"), [(1, 20), (30, 4)])
def test_a_stream_is_not_read_while_its_responses_pile_up(
    monkeypatch: pytest.MonkeyPatch, records: int, accepted: int
) -> None:
    monkeypatch.setattr(stream_publish, "MAX_IN_FLIGHT", 20)
    monkeypatch.setattr(stream_publish, "MAX_RECORDS_IN_FLIGHT", 100)

    async def run() -> None:
        client = Publisher([request_with(records)] * 50)
        await client.commit_all()
        assert (len(client.outcomes), client.memory.held_bytes) == (accepted, 0)
        client.reads.set()
        await client.commit_all()
        await client.call
        assert [response.published.records[0].offset for response in client.responses] == list(range(50))

    simulate(run())


@pytest.mark.parametrize("topic", ["t", ""], ids=["published", "refused"])
def test_an_unread_response_keeps_neither_its_request_nor_its_batch(
    monkeypatch: pytest.MonkeyPatch, topic: str
) -> None:
    monkeypatch.setattr(stream_publish, "MAX_IN_FLIGHT", 2)
    size, requests = 200_000, [request_with(1), request_with(1)]
    requests[1].publish.topic, requests[1].publish.records[0].value = topic, bytes(size)

    async def run() -> None:
        references = sys.getrefcount(requests[1])
        client = Publisher(requests)
        await client.commit_all()
        references_now = sys.getrefcount(requests[1])
        assert references_now == references
        assert max(trace.size for trace in tracemalloc.take_snapshot().traces) < size
        client.call.cancel()

    tracemalloc.start()
    try:
        simulate(run())
    finally:
        tracemalloc.stop()


def test_an_outcome_after_the_end_of_the_stream_is_not_released_again() -> None:
    async def run() -> None:
        client = Publisher([request_with(1)] * 3)
        await until_idle()
        client.call.cancel()
        await client.commit_all()
        assert client.memory.held_bytes == 0

    simulate(run())
