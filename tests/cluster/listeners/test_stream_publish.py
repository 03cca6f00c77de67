"""A stream that sends requests without waiting for responses shares rounds and writes; other streams do not wait."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.cluster.counters import RequestDurations
from ottla.cluster.listeners.grpc.handlers.messaging import stream_publish
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish
from ottla.cluster.messaging.publishing.rounds import Outcome
from ottla.lab.loop import simulate
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.support.buffering_stream import BufferingStream
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock
from tests.support.dispatchers import stream_of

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
    publish = GrpcPublish(service, SetClock(), RequestDurations(), Mock(clock=SetClock()))
    await stream_publish.serve(publish, ANYBODY, Mock(read=read, write=write))
    assert offsets == list(range(requests))
    assert publish.memory.held_bytes == 0
    return times_s


def test_a_pipelining_stream_submits_its_requests_together() -> None:
    times_s = simulate(submit_times(1000, interval_s=0.0002))
    assert len(set(times_s)) < 20
    assert max(time_s - number * 0.0002 for number, time_s in enumerate(times_s, 1)) < 0.035


def test_a_stream_with_few_unanswered_requests_never_waits() -> None:
    assert simulate(submit_times(20, interval_s=0.0015)) == pytest.approx([0.0015 * n for n in range(1, 21)])


async def writes_of(commits_s: list[float]) -> list[tuple[float, list[int]]]:
    """Send requests whose commits take these times. Returns the time and the offsets of each write."""
    loop, commits = asyncio.get_running_loop(), enumerate(commits_s)
    request = pb.StreamPublishRequest(publish=pb.PublishRequest(topic="t", records=[log_pb2.Record(value=b"v")]))
    stream = BufferingStream([request] * len(commits_s))

    def submit(*_: object) -> Outcome:
        outcome: Outcome = loop.create_future()
        offset, commit_s = next(commits)
        loop.call_later(commit_s, outcome.set_result, offset)
        return outcome

    service: Any = Mock(partitions=AsyncMock(return_value=1), check_size=AsyncMock(), submit=submit)
    publish = GrpcPublish(service, SetClock(), RequestDurations(), Mock(clock=SetClock()))
    await stream_publish.serve(publish, ANYBODY, stream_of("StreamPublish", stream))
    assert publish.memory.held_bytes == 0
    return [(time_s, [each.published.records[0].offset for each in responses]) for time_s, responses in stream.writes]


def test_responses_that_are_ready_together_share_a_write() -> None:
    assert simulate(writes_of([3, 2, 1, 5, 4])) == [(3, [0, 1, 2]), (5, [3, 4])]


def test_no_response_waits_for_a_later_one() -> None:
    assert simulate(writes_of([*range(20)])) == [(number, [number]) for number in range(20)]
