"""A connection: order, pipelining, and malformed input."""

import asyncio
from contextlib import suppress
from unittest.mock import Mock

import pytest

from ottla.cluster.listeners.kafka.request import Client, Connection, api
from ottla.cluster.listeners.kafka.server import KafkaLimits, KafkaListener
from ottla.kraft.metadata.client_quotas import CLIENT_ID, PRODUCER_BYTE_RATE, entity
from ottla.wire.codec import decode, encode
from ottla.wire.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse
from ottla.wire.messages.produce import ProduceResponse
from tests.support.clocks import SetClock
from tests.support.kafka_connection import LENGTH, answers, connected, fetch, framed, heartbeat, produce, with_listener


def test_thousands_of_requests_in_one_portion_are_answered_in_their_order() -> None:
    """Each request is answered at once, and recursing once per request would crash the process."""

    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            count = 5000
            writer.write(b"".join(produce(number) for number in range(count)))
            found = await answers(reader, count)
        assert [number for number, _ in found] == list(range(count))
        first = decode(ProduceResponse, 8, False, memoryview(found[0][1]))
        assert first.responses[0].partition_responses[0].error_code == 87

    asyncio.run(with_listener(use))


def test_a_producer_over_its_quota_is_answered_and_then_muted() -> None:
    """KIP-219. A burst may use ten seconds of quota; here no time passes while the requests are read."""
    rate = 1000.0
    free = int(10 * rate) // (len(produce(0)) - LENGTH.size)

    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            began_s = listener.now_s()
            requests = [produce(number) for number in range(free + 2)]
            writer.write(b"".join(requests) + heartbeat(99))
            told_ms = [
                decode(ProduceResponse, 8, False, memoryview(body)).throttle_time_ms
                for _, body in await answers(reader, free + 2)
            ]
            assert set(told_ms[:free]) == {0}
            assert min(told_ms[free:]) > 0
            assert [number for number, _ in await answers(reader, 1)] == [99]
            assert listener.now_s() - began_s > told_ms[-1] / 1000

    quotas = {entity({CLIENT_ID: "me"}): {PRODUCER_BYTE_RATE: rate}}
    asyncio.run(with_listener(use, limits_of_clients=quotas, quota_clock=SetClock()))


def stop_clock(listener: KafkaListener) -> Mock:
    """Let connections become idle only when the test advances the clock, and not while the host is busy."""
    clock = Mock(return_value=listener.now_s())
    listener._clock = Mock(now_s=clock)
    return clock


def test_a_client_that_waits_holds_up_no_other_and_is_not_taken_for_idle() -> None:
    async def use(listener: KafkaListener) -> None:
        clock = stop_clock(listener)
        async with connected(listener) as (reader, writer), connected(listener) as (other, speaks):
            writer.write(produce(1) + heartbeat(2))
            (_, body), *_ = await answers(reader, 1)
            response = decode(ProduceResponse, 8, False, memoryview(body))
            assert response.throttle_time_ms > 60_000
            speaks.write(heartbeat(3))
            assert [number for number, _ in await answers(other, 1)] == [3]
            # Idle connections are closed after 50 ms here, but this client stays connected.
            clock.return_value += 1
            assert await other.read() == b""
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0):
                    await reader.readexactly(1)
            assert not reader.at_eof()

    quotas = {entity({CLIENT_ID: "me"}): {PRODUCER_BYTE_RATE: 1.0}}
    asyncio.run(with_listener(use, KafkaLimits(idle_ms=50), limits_of_clients=quotas))


async def test_a_slow_request_holds_back_its_connection_and_no_other() -> None:
    released = asyncio.Event()

    async def slow(_client: Client, request: HeartbeatRequest) -> HeartbeatResponse:
        if request.group_id == "slow":
            await released.wait()
        return HeartbeatResponse()

    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer), connected(listener) as (other, speaks):
            writer.write(heartbeat(1, "slow") + produce(2) + heartbeat(3))
            speaks.write(heartbeat(9))
            assert [number for number, _ in await answers(other, 1)] == [9]
            released.set()
            assert [number for number, _ in await answers(reader, 3)] == [1, 2, 3]

    await with_listener(use, answer=slow)


async def test_a_leave_does_not_wait_behind_a_pending_join() -> None:
    """librdkafka does this when it closes. Other requests do wait behind a pending one."""

    waits, left = asyncio.Event(), asyncio.Event()
    begun: list[str] = []

    async def join(_client: Client, _request: JoinGroupRequest) -> JoinGroupResponse:
        begun.append("join")
        waits.set()
        await left.wait()
        return JoinGroupResponse(protocol_name="")

    async def leave(_client: Client, _request: LeaveGroupRequest) -> LeaveGroupResponse:
        begun.append("leave")
        left.set()
        return LeaveGroupResponse()

    async def beat(_client: Client, _request: HeartbeatRequest) -> HeartbeatResponse:
        begun.append("heartbeat")
        return HeartbeatResponse()

    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            joining = framed(11, 4, 1, bytes(encode(JoinGroupRequest(), 4, False)), flexible=False)
            leaving = framed(13, 2, 2, bytes(encode(LeaveGroupRequest(), 2, False)), flexible=False)
            writer.write(joining + leaving + heartbeat(3))
            assert [number for number, _ in await answers(reader, 3)] == [1, 2, 3]
            begun.clear()
            left.clear()
            waits.clear()
            writer.write(joining + heartbeat(2) + leaving)
            await waits.wait()
            left.set()
            await answers(reader, 3)
        assert begun == ["join", "heartbeat", "leave"]

    others = [api(JoinGroupRequest, join), api(LeaveGroupRequest, leave)]
    await with_listener(use, answer=beat, others=others)


async def test_a_broken_connection_is_reported_unless_the_listener_closes() -> None:
    told: list[Connection] = []
    broken = asyncio.Event()

    def connection_lost(connection: Connection) -> None:
        assert connection.gone
        told.append(connection)
        broken.set()

    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (stays, speaks):
            async with connected(listener) as (reader, writer):
                writer.write(heartbeat(1))
                await answers(reader, 1)
            await broken.wait()
            speaks.write(heartbeat(1))
            await answers(stays, 1)
            listener.close()
            assert await stays.read() == b""
        assert len(told) == 1

    await with_listener(use, connection_lost=connection_lost)


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"\x7f\xff\xff\xff",
        b"\0\0\0\0",
        framed(999, 0, 1, b"", flexible=False),
        framed(12, 99, 1, b"", flexible=False),
        framed(12, 3, 1, b"\xff", flexible=False),
        framed(0, 2, 1, b"", flexible=False),
        framed(12, 3, 1, bytes(8 << 20), flexible=False),
        fetch(1, partitions=100_001),
    ],
)
def test_garbage_closes_only_its_own_connection(garbage: bytes) -> None:
    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (other, speaks):
            async with connected(listener) as (reader, writer):
                writer.write(garbage)
                assert await reader.read() == b""
            speaks.write(heartbeat(4))
            assert [number for number, _ in await answers(other, 1)] == [4]

    asyncio.run(with_listener(use))


def test_a_future_api_versions_request_is_answered_in_version_0() -> None:
    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            writer.write(framed(18, 77, 5, b"whatever that will be", flexible=False))
            ((number, body),) = await answers(reader, 1)
            assert number == 5
            found = decode(ApiVersionsResponse, 0, False, memoryview(body))
            assert found.error_code == 35
            assert [(each.api_key, each.max_version) for each in found.api_keys] == [(18, 4)]
            asked = bytes(encode(ApiVersionsRequest(client_software_name="x"), 3, True))
            writer.write(framed(18, 3, 6, asked, flexible=True))
            ((number, body),) = await answers(reader, 1)
        assert number == 6
        found = decode(ApiVersionsResponse, 3, True, memoryview(body))
        produced = next(each for each in found.api_keys if each.api_key == 0)
        # The range starts at 0, although 3 is the oldest supported version (KAFKA-18659).
        assert (produced.min_version, produced.max_version) == (0, 12)

    asyncio.run(with_listener(use))


def test_connections_above_the_limit_are_rejected() -> None:
    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (kept, speaks):
            async with connected(listener) as (leaving, writer):
                for each in (speaks, writer):
                    each.write(heartbeat(1))
                await answers(kept, 1)
                await answers(leaving, 1)
                async with connected(listener) as (refused, _):
                    assert await refused.read() == b""
            # The closed connection's slot is free once the listener has noticed the close.
            while True:
                async with connected(listener) as (reader, writer):
                    writer.write(heartbeat(2))
                    with suppress(asyncio.IncompleteReadError, ConnectionError):
                        assert [number for number, _ in await answers(reader, 1)] == [2]
                        return

    asyncio.run(with_listener(use, KafkaLimits(max_connections=2)))


def test_acks_0_is_not_answered_and_an_error_of_it_ends_the_connection() -> None:
    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            writer.write(produce(1, acks=0))
            assert await reader.read() == b""

    asyncio.run(with_listener(use))


async def test_an_idle_connection_is_closed_and_a_waiting_one_is_not() -> None:
    arrived, released = asyncio.Event(), asyncio.Event()

    async def slow(_client: Client, _request: HeartbeatRequest) -> HeartbeatResponse:
        arrived.set()
        await released.wait()
        return HeartbeatResponse()

    async def use(listener: KafkaListener) -> None:
        clock = stop_clock(listener)
        async with connected(listener) as (idle, _), connected(listener) as (waiting, writer):
            writer.write(heartbeat(1))
            await arrived.wait()
            clock.return_value += 1
            assert await idle.read() == b""
            released.set()
            assert [number for number, _ in await answers(waiting, 1)] == [1]

    await with_listener(use, KafkaLimits(idle_ms=200), slow)


async def test_a_listener_that_closes_waits_for_no_answer() -> None:
    """A request may wait a minute for a controller, but a stopping node does not wait for that request."""

    begun = asyncio.Event()

    async def forever(_client: Client, _request: HeartbeatRequest) -> HeartbeatResponse:
        begun.set()
        await asyncio.get_running_loop().create_future()
        raise AssertionError

    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            writer.write(heartbeat(1))
            await begun.wait()
            listener.close()
            assert await reader.read() == b""

    await with_listener(use, answer=forever)


def hello(correlation_id: int, name: str, version: str) -> bytes:
    request = ApiVersionsRequest(client_software_name=name, client_software_version=version)
    return framed(18, 3, correlation_id, bytes(encode(request, 3, True)), flexible=True)


def test_only_librdkafka_is_paced_after_a_large_fetch() -> None:
    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (paced, writer), connected(listener) as (other, other_writer):
            writer.write(hello(1, "confluent-kafka-python", "2.16.1-librdkafka-2.16.0"))
            other_writer.write(hello(1, "apache-kafka-java", "4.3.1"))
            await answers(other, 1)
            other_writer.write(fetch(2, partitions=20) + fetch(3, partitions=20))
            await answers(other, 2)
            assert not any(each._fetch_due_s for each in listener._connections)
            began_s = asyncio.get_running_loop().time()
            writer.write(fetch(2, partitions=20) + fetch(3, partitions=1))
            _, (_, body), _ = await answers(paced, 3)
            assert asyncio.get_running_loop().time() - began_s > len(body) / 1000 / 2

    asyncio.run(with_listener(use, KafkaLimits(fetch_byte_rate=1000)))
