"""StreamFetch in virtual time: when it responds, and when the call ends."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise
from typing import Any, cast

import grpc
import grpc.aio
import pytest

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.limits.stream_limiter import STREAM_BYTES, StreamLimiter
from ottla.cluster.listeners.grpc.errors import status_code
from ottla.cluster.listeners.grpc.handlers.log.fetch import GrpcFetch
from ottla.cluster.listeners.grpc.handlers.log.partition_errors import PartitionErrors
from ottla.cluster.listeners.grpc.handlers.log.stream_fetch import (
    KEEPALIVE_S,
    LINGER_S,
    SUBSCRIPTION_BYTES,
    ClientStream,
    serve,
)
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.fetch import FetchService
from ottla.common.rounds import CALLBACKS_PER_ROUND
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import MetadataCache
from ottla.simulator.loop import simulate
from ottla.v1 import common_pb2
from ottla.v1 import log_pb2 as pb
from tests.cluster.replication.replicas import append
from tests.cluster.served import Served
from tests.support.callers import ANYBODY
from tests.support.dispatchers import any_slot
from tests.support.fetch_service import leading

QUIET = pb.StreamFetchResponse()


class Call:
    """A fake context for the server's end of a call. heard: the responses that were written, with their times."""

    def __init__(self) -> None:
        self.partition = leading()
        self.slot = any_slot()
        self.holds = True
        self.heard: list[tuple[float, pb.StreamFetchResponse]] = []
        self.ended_s: float | None = None
        self.refused: grpc.StatusCode | None = None
        self._messages: asyncio.Queue[Any] = asyncio.Queue(100)
        self._began_s = asyncio.get_running_loop().time()

    @property
    def now_s(self) -> float:
        """The seconds since the call began."""
        return round(asyncio.get_running_loop().time() - self._began_s, 3)

    async def read(self) -> Any:
        return await self._messages.get()

    async def write(self, message: pb.StreamFetchResponse) -> None:
        self.heard.append((self.now_s, message))

    def peer(self) -> str:
        return "ipv4:127.0.0.1:50000"

    def say(self, *topics: str, **more: Any) -> None:
        """Send a request from the client."""
        subscribe = [pb.FetchPartition(topic=each) for each in topics]
        self._messages.put_nowait(pb.StreamFetchRequest(subscribe=subscribe, credit_bytes=1, **more))

    def leave(self) -> None:
        """Close the client's side of the stream."""
        self._messages.put_nowait(None)

    def lookup(self, _topic: str, _index: int) -> Partition:
        """Find the partition like the broker, which requires a lease."""
        if not self.holds:
            raise NotLeaderOrFollowerError("no lease")
        return self.partition

    async def served(self, by: GrpcFetch | None = None) -> None:
        """Serve the call until the server ends it."""
        fetch = by or GrpcFetch(
            FetchService(Served(self.lookup), TrafficCounters()), PartitionErrors(MetadataCache(), "GRPC"), SendBudget()
        )
        try:
            await serve(fetch, ANYBODY, cast("ClientStream", self))
        except OttlaError as error:
            self.refused = status_code(error)
        self.ended_s = self.now_s


def play(story: Callable[[Call], Awaitable[None]]) -> Call:
    """Run a scenario and return the recorded call."""

    async def run() -> Call:
        call = Call()
        async with asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(call.served())
            await story(call)
            serving.cancel()
        return call

    return simulate(run())


def test_an_idle_call_gives_a_heartbeat_whatever_the_client_says() -> None:
    """Otherwise proxies close the idle call."""

    async def story(call: Call) -> None:
        for _ in range(13):
            call.say()
            await asyncio.sleep(KEEPALIVE_S / 4)

    heard = play(story).heard
    assert heard == [(KEEPALIVE_S * number, QUIET) for number in (1, 2, 3)]


def test_records_are_a_heartbeat_themselves() -> None:
    async def story(call: Call) -> None:
        call.say("t")
        await asyncio.sleep(KEEPALIVE_S - 1)
        append(call.partition, b"x")
        await asyncio.sleep(KEEPALIVE_S + 1)

    times = [when_s for when_s, _ in play(story).heard]
    assert times == [0, KEEPALIVE_S - 1, 2 * KEEPALIVE_S - 1]


def test_a_call_whose_subscriptions_have_all_ended_ends() -> None:
    async def story(call: Call) -> None:
        call.say("t")
        await asyncio.sleep(5)
        call.holds = False
        call.partition.lease_ended()
        await asyncio.sleep(KEEPALIVE_S)

    call = play(story)
    last_s, last = call.heard[-1]
    assert last_s == 5
    assert last.partitions[0].error.code == common_pb2.ERROR_CODE_NOT_LEADER_OR_FOLLOWER
    assert call.ended_s == 5 + LINGER_S


def test_a_client_that_leaves_during_a_write_gets_the_whole_response() -> None:
    """gRPC treats an interrupted write as a bug, and logs it."""

    class ReadsSlowly(Call):
        async def write(self, message: pb.StreamFetchResponse) -> None:
            await asyncio.sleep(2)
            await super().write(message)

    async def run() -> Call:
        call = ReadsSlowly()
        append(call.partition, b"x")
        call.say("t")
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(call.served())
            await asyncio.sleep(1)
            call.leave()
        return call

    call = simulate(run())
    assert [when_s for when_s, _ in call.heard] == [2]
    assert call.ended_s == 2


def test_a_client_that_resubscribes_in_time_keeps_its_stream() -> None:
    async def story(call: Call) -> None:
        call.say("t")
        await asyncio.sleep(1)
        call.holds = False
        call.partition.lease_ended()
        await asyncio.sleep(LINGER_S / 2)
        call.holds = True
        call.say("t")
        await asyncio.sleep(KEEPALIVE_S)
        append(call.partition, b"x")
        await asyncio.sleep(0)

    call = play(story)
    assert call.ended_s is None
    assert call.heard[-1][1].partitions[0].next_offset == 1


def test_a_client_can_resubscribe_long_after_unsubscribing() -> None:
    async def story(call: Call) -> None:
        call.say("t")
        await asyncio.sleep(1)
        call.say(unsubscribe=[common_pb2.TopicPartition(topic="t")])
        await asyncio.sleep(3 * KEEPALIVE_S)
        append(call.partition, b"x")
        call.say("t")
        await asyncio.sleep(1)

    call = play(story)
    assert call.ended_s is None
    _, last = call.heard[-1]
    assert [each.next_offset for each in last.partitions] == [1]


def test_streams_woken_by_one_commit_are_spread_over_loop_rounds() -> None:
    """Broker heartbeats must run in between: 3,000 subscriptions once cost a node its lease."""

    async def run() -> list[int]:
        first = Call()
        fetch = GrpcFetch(
            FetchService(Served(first.lookup), TrafficCounters()),
            PartitionErrors(MetadataCache(), "GRPC"),
            SendBudget(),
        )
        calls = [first, *(Call() for _ in range(99))]

        def heard() -> int:
            return sum(len(each.heard) for each in calls)

        async with asyncio.TaskGroup() as tasks:
            serving = [tasks.create_task(each.served(fetch)) for each in calls]
            for each in calls:
                each.say("t")
            await asyncio.sleep(1)
            assert heard() == 100
            append(first.partition, b"x")
            counts = [100]
            while counts[-1] < 200:
                await asyncio.sleep(0)
                counts.append(heard())
            for task in serving:
                task.cancel()
        return [after - before for before, after in pairwise(counts)]

    assert max(simulate(run())) <= CALLBACKS_PER_ROUND


@pytest.mark.virtual_time
async def test_subscriptions_count_against_the_memory_for_streams() -> None:
    call, limiter = Call(), StreamLimiter(STREAM_BYTES + 3 * SUBSCRIPTION_BYTES)
    call.slot = limiter.open_slot(ANYBODY.principal)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(call.served())
        call.say("a", "b", "c")
        call.say("d", unsubscribe=[{"topic": "a"}])
        await asyncio.sleep(1)
        assert call.ended_s is None
        call.say("e")
        await asyncio.sleep(1)
        assert call.refused is grpc.StatusCode.UNAVAILABLE


@pytest.mark.virtual_time
async def test_a_subscription_to_a_name_that_no_topic_can_have_is_refused() -> None:
    call = Call()
    call.say("t" * 250)
    await asyncio.wait_for(call.served(), 1)
    assert call.refused is grpc.StatusCode.INVALID_ARGUMENT


def test_the_calls_of_a_connection_that_reads_nothing_stop_at_the_limit() -> None:
    class UnreadCall(Call):
        async def write(self, message: pb.StreamFetchResponse) -> None:
            await super().write(message)
            await is_reading.wait()

    async def run() -> None:
        partition, unsent, calls = leading(0, 500_000), SendBudget(2_000_000), [UnreadCall() for _ in range(20)]
        errors = PartitionErrors(MetadataCache(), "GRPC")
        fetch = GrpcFetch(FetchService(Served(lambda *_: partition), TrafficCounters()), errors, unsent)
        async with asyncio.TaskGroup() as tasks:
            for call in calls:
                call.say("t")
                call.leave()
                tasks.create_task(call.served(fetch))
            await asyncio.sleep(1)
            assert sum(len(call.heard) for call in calls) == 4
            is_reading.set()
        assert (sum(len(call.heard) for call in calls), unsent.held_bytes) == (20, 0)

    is_reading = asyncio.Event()
    simulate(run())
