"""`ottla.Table` stays current through faults, and never applies one update twice."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest

import ottla
from ottla.client.table.conditional_write import ConditionalWrite
from ottla.client.table.reader import TableReader
from ottla.client.table.state import TableState
from ottla.cluster.messaging.reading.cursor import Cursor
from ottla.cluster.security.caller import THIS_BROKER
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.records.key_partition import partition_for_key
from ottla.simulator.cluster import until
from ottla.storage.producers.request_ids import RequestTable
from ottla.v1 import common_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.cluster.security.authorization.secured import allow, deny
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import ANY_NODE, LEADER, Cluster, running
from tests.simulation.messages.test_conditional import COMPACTED, compact, replica
from tests.simulation.messages.test_conditional_refusals import grow
from tests.support.refusals import raises_code

pytestmark = pytest.mark.virtual_time

KEY = next(key for key in (b"12A", b"12B", b"12C", b"12D") if partition_for_key(key, 2) == 0)
EXPIRING = {"cleanup.policy": "delete", "retention.ms": "3600000"}
LOST = ottla.NoBrokerError("the answer was lost")
TOO_OLD = ottla.BrokerError(common_pb2.Error(code=common_pb2.ERROR_CODE_CURSOR_TOO_OLD, message="too old"))

Send = Callable[[], Awaitable[pb.PublishedRecord]]


class TakenError(Exception):
    pass


class Increment:
    """The function of an update, which remembers the values that it was called with."""

    def __init__(self) -> None:
        self.calls: list[bytes | None] = []

    def __call__(self, count: bytes | None) -> bytes:
        self.calls.append(count)
        return b"%d" % (int(count or 0) + 1)


def addresses(cluster: Cluster) -> list[str]:
    return [cluster.address(node) for node in cluster.ids]


def table_of(cluster: Cluster, **options: Any) -> ottla.Table:
    return ottla.Table(TOPIC, addresses(cluster), **options)


@asynccontextmanager
async def opened(settings: dict[str, str] | None = None, **options: Any) -> AsyncIterator[tuple[Cluster, ottla.Table]]:
    async with running(configs=COMPACTED | (settings or {})) as cluster, table_of(cluster, **options) as table:
        yield cluster, table


async def write(cluster: Cluster, value: str | None, key: bytes = KEY) -> None:
    await cluster.publish(value, key=key)


@contextmanager
def attempts(*steps: Callable[[Send], Awaitable[pb.PublishedRecord]]) -> Iterator[list[pb.PublishConditionalRequest]]:
    """Let a function make each of the next attempts. Yields the requests of all attempts."""
    requests: list[pb.PublishConditionalRequest] = []
    attempt, remaining = ConditionalWrite._attempt, list(steps)

    async def intercept(write: ConditionalWrite) -> pb.PublishedRecord:
        requests.append(pb.PublishConditionalRequest.FromString(write.request.SerializeToString()))
        if not remaining:
            return await attempt(write)
        return await remaining.pop(0)(lambda: attempt(write))

    with patch.object(ConditionalWrite, "_attempt", intercept):
        yield requests


def fail(error: Exception, *, after: Callable[[Send], Awaitable[object]] | None = None) -> Any:
    async def step(send: Send) -> pb.PublishedRecord:
        if after is not None:
            await after(send)
        raise error

    return step


@contextmanager
def disconnected() -> Iterator[None]:
    """Let every call of Read fail at its next response."""
    with patch.object(TableReader, "_apply", side_effect=LOST):
        yield


async def test_a_table_has_caught_up_when_it_opens_and_then_follows_the_topic() -> None:
    async with running(configs={"retention.ms": "-1"}) as cluster:
        await write(cluster, "anna")
        await write(cluster, "", b"")
        await cluster.publish("no key")
        async with table_of(cluster) as table:
            assert table == {KEY: b"anna", b"": b""}
            items = table.items()
            await write(cluster, None)
            await until(lambda: KEY not in table, 0.5, "the tombstone")
            assert len(items) == 2
            await write(cluster, "ben")
            await table.refresh()
            assert table[KEY] == b"ben"
        with pytest.raises(ottla.ClosedError):
            len(table)


async def test_concurrent_updates_take_turns_within_a_table_and_lose_nothing_between_tables() -> None:
    async with opened() as (cluster, table), table_of(cluster) as other:
        increment = Increment()
        await asyncio.gather(*(table.update(KEY, increment) for _ in range(20)))
        assert (table[KEY], len(increment.calls)) == (b"20", 20)
        counts = await asyncio.gather(*(client.update(KEY, increment) for client in [table, other] * 20))
        assert sorted(int(count or 0) for count in counts) == list(range(21, 61))
        assert await table.update(KEY, lambda _: None) is None
        assert KEY not in table
        assert not table._locks


async def test_an_exception_is_passed_on_only_for_the_latest_value() -> None:
    def book(owner: bytes | None) -> bytes:
        if owner is not None:
            raise TakenError(owner)
        return b"anna"

    async with opened() as (cluster, table):
        await table.update(KEY, lambda _: b"ben")
        with pytest.raises(TakenError, match="ben"):
            await table.update(KEY, book)
        await write(cluster, None)
        await table.refresh()
        # The tombstone arrives only with the refresh.
        table._reader.state.values[KEY], refresh = b"ben", table._reader.refresh

        async def refresh_late() -> None:
            await refresh()
            table._reader.state.values.pop(KEY)

        with patch.object(table._reader, "refresh", refresh_late):
            assert await table.update(KEY, book) == b"anna"


async def test_after_a_lost_answer_the_same_request_is_repeated() -> None:
    async with opened() as (_, table):
        increment = Increment()
        with attempts(fail(LOST, after=lambda send: send())) as requests:
            assert await table.update(KEY, increment) == b"1"
        assert (increment.calls, requests[1:]) == ([None], requests[:1])


async def test_the_refusal_of_the_only_attempt_calls_the_function_again() -> None:
    async with opened() as (cluster, table):
        increment = Increment()
        with attempts(fail(TOO_OLD, after=lambda _: write(cluster, "5"))):
            assert await table.update(KEY, increment) == b"6"


async def test_an_attempt_in_doubt_gets_a_new_cursor_if_nobody_has_written_the_key() -> None:
    async with opened() as (cluster, table):
        increment = Increment()
        with attempts(fail(LOST), fail(TOO_OLD, after=lambda _: write(cluster, "5", b"other"))) as requests:
            assert await table.update(KEY, increment) == b"1"
        assert (increment.calls, requests[2].publish) == ([None], requests[0].publish)
        assert requests[2].cursor != requests[0].cursor


async def test_an_attempt_that_compaction_has_removed_has_an_unknown_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    # Compaction keeps the headers of remembered requests, and of the first batch of an epoch.
    monkeypatch.setattr(RequestTable, "add", lambda *_: None)
    async with opened({"segment.bytes": "300"}, timeout_s=1000) as (cluster, table):

        async def store_and_overwrite(send: Send) -> None:
            await send()
            await write(cluster, "2")
            await compact(cluster)

        await table.update(KEY, lambda _: b"0")
        with attempts(fail(LOST, after=store_and_overwrite)), pytest.raises(ottla.UnknownOutcomeError, match="compact"):
            await table.update(KEY, Increment())
        assert table[KEY] == b"2"


async def test_an_attempt_in_doubt_has_an_unknown_outcome_after_a_rebuild() -> None:
    async with opened({"delete.retention.ms": "5000"}, timeout_s=1000) as (cluster, table):

        async def fall_behind(_: Send) -> None:
            with disconnected():
                await write(cluster, None, b"other")
                while not replica(cluster).log.state.purged_offset:
                    await compact(cluster)

        async def renewed(_: Send) -> None:
            pytest.fail("the old state cannot show whether the first attempt was stored")

        plan = fail(LOST, after=fall_behind), fail(TOO_OLD), renewed
        with attempts(*plan), pytest.raises(ottla.UnknownOutcomeError):
            await table.update(KEY, Increment())


async def test_a_refusal_is_an_unknown_outcome_only_after_an_attempt_in_doubt() -> None:
    async with opened({"max.message.bytes": "1000"}) as (_, table):
        with raises_code(ErrorCode.MESSAGE_TOO_LARGE, ottla.BrokerError):
            await table.update(KEY, lambda _: bytes(2000))
        with attempts(fail(LOST)), pytest.raises(ottla.UnknownOutcomeError, match="MESSAGE_TOO_LARGE"):
            await table.update(KEY, lambda _: bytes(2000))


async def test_a_table_that_is_stopped_during_an_attempt_reports_an_unknown_outcome() -> None:
    async with opened() as (_, table):
        with attempts(fail(LOST, after=lambda _: table.stop())), pytest.raises(ottla.UnknownOutcomeError):
            await table.update(KEY, Increment())


async def test_without_a_cluster_a_table_keeps_its_values_and_stores_nothing() -> None:
    async with opened(timeout_s=20) as (cluster, table):
        await table.update(KEY, Increment())
        await cluster.kill(*cluster.ids)
        await until(lambda: table.is_stale, 5, "the end of the call")
        assert table[KEY] == b"1"
        with pytest.raises(ottla.NoBrokerError, match="has not caught up within 20 s"):
            await table.refresh()
        with pytest.raises(ottla.DeliveryTimeoutError) as failure:
            await table.update(KEY, Increment())
        assert not isinstance(failure.value, ottla.UnknownOutcomeError)
        cluster.start_all()
        assert await table.update(KEY, Increment()) == b"2"
        assert not table.is_stale


@pytest.mark.parametrize("node", [1, 2, 3])
async def test_a_table_leaves_a_node_that_hangs(node: int) -> None:
    async with opened(timeout_s=15) as (cluster, table):
        cluster.pause(node)
        for count in range(1, 6):
            assert await table.update(KEY, Increment()) == b"%d" % count
        cluster.resume(node)


async def test_a_table_that_may_have_missed_a_tombstone_is_rebuilt_unseen() -> None:
    async with opened({"delete.retention.ms": "5000"}) as (cluster, table):
        await table.update(KEY, Increment())
        await write(cluster, "kept", b"other")
        await table.refresh()
        with disconnected():
            await write(cluster, None)
            while not replica(cluster).log.state.purged_offset:
                await compact(cluster)
        apply, seen = TableState.apply, []

        def apply_and_look(*arguments: Any) -> None:
            apply(*arguments)
            seen.append(table.get(b"other"))

        with patch.object(TableState, "apply", apply_and_look):
            await table.refresh()
        assert KEY not in table
        assert set(seen) == {b"kept"}


async def test_a_table_keeps_no_clock_and_is_rebuilt_only_if_something_was_removed() -> None:
    async with opened({"delete.retention.ms": "1000"}) as (_, table):
        state, calls = table._reader.state, table._reader._calls
        await asyncio.sleep(5)
        assert table._reader._calls == calls
        with disconnected():
            await asyncio.sleep(5)
        await table.refresh()
        assert table._reader.state is state


async def test_a_healthy_table_is_never_rebuilt_or_stale(caplog: pytest.LogCaptureFixture) -> None:
    async with opened({"delete.retention.ms": "1000"}) as (_, table):
        state = table._reader.state
        for _ in range(10):
            await table.update(KEY, Increment())
            with suppress(TimeoutError):
                async with asyncio.timeout(2):
                    await table._reader.wait_until(lambda: table.is_stale)
            assert not table.is_stale
        assert table._reader.state is state
        assert "the table" not in caplog.text


async def test_a_table_refuses_nodes_that_would_let_it_miss_a_tombstone() -> None:
    to_text = Cursor.to_text
    with patch.object(Cursor, "to_text", lambda cursor: to_text(replace(cursor, synced_ms=None))):
        async with running(configs=COMPACTED) as cluster:
            with pytest.raises(ottla.ClientError, match="raise-level 8"):
                await table_of(cluster).start()


async def test_a_table_whose_unread_records_were_deleted_is_rebuilt() -> None:
    async with opened(EXPIRING, allow_expiry=True) as (cluster, table):
        await table.update(KEY, Increment())
        with disconnected():
            await write(cluster, "deleted", b"other")
            await cluster.admin.delete_records(TOPIC, 0)
            await write(cluster, "kept", b"last")
        await table.refresh()
        assert table == {b"last": b"kept"}


@pytest.mark.parametrize("policy", ["delete", "compact,delete"])
@pytest.mark.parametrize("limit", ["retention.ms", "retention.bytes"])
async def test_a_topic_that_can_delete_a_latest_value_is_refused(policy: str, limit: str) -> None:
    async with running(configs={"cleanup.policy": policy, "retention.ms": "-1", limit: "5000000"}) as cluster:
        with pytest.raises(
            ottla.ClientError, match=f"by {limit}=5000000, .*alter {TOPIC} --config cleanup.policy=compact`"
        ):
            await table_of(cluster).start()
        async with table_of(cluster, allow_expiry=True) as table:
            assert await table.update(KEY, Increment()) == b"1"


async def test_an_open_table_warns_once_about_a_new_retention_and_keeps_running(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with opened() as (cluster, table):
        await cluster.admin.alter_topic_configs(TOPIC, set_=EXPIRING)
        await until(lambda: "deletes records by retention.ms=" in caplog.text, 15, "the warning")
        with disconnected():
            await asyncio.sleep(30)
        assert await table.update(KEY, Increment()) == b"1"
        assert caplog.text.count("deletes records by") == 1


async def test_a_conflict_after_a_new_cursor_is_an_unknown_outcome() -> None:
    async def conflict(send: Send) -> pb.PublishedRecord:
        await write(cluster, "5")
        return await send()

    async with opened() as (cluster, table):
        increment = Increment()
        with attempts(fail(LOST), fail(TOO_OLD), conflict), pytest.raises(ottla.UnknownOutcomeError, match="CONFLICT"):
            await table.update(KEY, increment)
        assert increment.calls == [None]


async def test_a_key_in_another_partition_is_never_updated_and_unreadable_only_if_it_has_two_values() -> None:
    async with opened() as (cluster, table):
        await cluster.publish("free", key=KEY, partition=1)
        await table.refresh()
        assert table[KEY] == b"free"
        with pytest.raises(ottla.MisplacedKeyError, match=r"partition 1 of .*murmur2_random.*partition=0\)") as refusal:
            await table.update(KEY, lambda _: b"anna")
        assert (refusal.value.key, refusal.value.partitions, refusal.value.home_partition) == (KEY, [1], 0)
        await write(cluster, "moved")
        await table.refresh()
        for read in (lambda: table[KEY], lambda: table.get(KEY), table.values, table.items):
            with pytest.raises(ottla.MisplacedKeyError, match="partitions 0 and 1"):
                read()
        with pytest.raises(ottla.MisplacedKeyError, match="partitions 0 and 1"):
            await table.update(KEY, lambda _: b"anna")
        assert (await table.update(b"other", Increment()), table[b"other"]) == (b"1", b"1")
        assert (KEY in table, set(table)) == (True, {KEY, b"other"})
        await cluster.publish(None, key=KEY, partition=1)
        assert await table.update(KEY, lambda old: (old or b"") + b"!") == b"moved!"
        assert table == {KEY: b"moved!", b"other": b"1"}


async def test_updates_keep_the_original_partitions_of_a_grown_topic() -> None:
    keys = [b"%d" % number for number in range(12)]
    async with opened() as (cluster, table):
        await asyncio.gather(*(table.update(key, Increment()) for key in keys[:6]))
        await grow(cluster, 3)
        async with table_of(cluster) as later:
            for client in (table, later):
                await asyncio.gather(*(client.update(key, Increment()) for key in keys))
            assert [later[key] for key in keys] == [b"3"] * 6 + [b"2"] * 6
            assert set(later._reader.state.last_offsets) == {0, 1}
        (described,) = await cluster.admin.topics([TOPIC])
        assert (len(described.partitions), described.original_partitions) == (3, 2)


@ANY_NODE
async def test_an_open_transaction_makes_a_table_stale_and_is_named(node: int) -> None:
    elsewhere = next(key for key in (b"a", b"b", b"c", b"d") if partition_for_key(key, 2) == 1)
    async with (
        running(configs=COMPACTED) as cluster,
        ottla.Producer(addresses(cluster), transactional_id="import") as producer,
    ):
        table = table_of(cluster, timeout_s=5)
        with patch.object(table._view, "choose_address", return_value=cluster.address(node)):
            async with table:
                for _ in range(100):
                    async with producer.transaction() as tx:
                        await (await tx.send(TOPIC, b"short", key=b"k", partition=0))
                        await asyncio.sleep(0.1)
                        assert not table.is_stale
                async with producer.transaction() as tx:
                    await tx.send(TOPIC, b"long", key=b"k", partition=0)
                    await until(lambda: table.is_stale, 8, "the hold")
                    assert await table.update(elsewhere, Increment()) == b"1"
                    for use in (
                        table.update(KEY, Increment()),
                        table.refresh(),
                        table_of(cluster, timeout_s=5).start(),
                    ):
                        with pytest.raises(ottla.ClientError, match=f"transaction 'import' .* offset 200 of {TOPIC}-0"):
                            await use
                    assert table.is_stale
                await until(lambda: not table.is_stale, 1, "the end of the hold")
                await table.refresh()
                assert (table[b"k"], table[KEY]) == (b"long", b"1")


async def test_every_use_raises_a_permanent_error() -> None:
    async with opened() as (cluster, table):
        await cluster.admin.delete_topic(TOPIC)
        await until(lambda: table.is_stale, 5, "the end of the call")
        for use in (table.refresh(), table.update(KEY, Increment())):
            with pytest.raises(ottla.BrokerError, match="was deleted"):
                await use
        with pytest.raises(ottla.BrokerError, match="was deleted"):
            table.get(KEY)
        with pytest.raises(ottla.BrokerError, match=f"`ottla topics create {TOPIC} --config cleanup.policy=compact`"):
            await table_of(cluster).start()


async def test_a_table_needs_only_the_right_to_read(caplog: pytest.LogCaptureFixture) -> None:
    async with running(configs=EXPIRING, authorizer_class_name="standard") as cluster:
        acls = cluster.broker(LEADER).acls
        await acls.create_acls(THIS_BROKER, [allow(Operation.READ, ResourceKind.TOPIC, TOPIC, "User:*")], 5)
        for broker in cluster.brokers():
            await broker.admin.catch_up()
        with pytest.raises(ottla.ClientError, match="deletes records by retention"):
            await table_of(cluster).start()
        async with table_of(cluster, allow_expiry=True) as table:
            with raises_code(ErrorCode.TOPIC_AUTHORIZATION_FAILED, ottla.BrokerError):
                await table.update(KEY, Increment())
            await table.refresh()
            assert "the table" not in caplog.text
            await acls.create_acls(THIS_BROKER, [deny(Operation.READ, ResourceKind.TOPIC, TOPIC, "User:*")], 5)
            await until(lambda: table.is_stale, 5, "the end of the call")
            with raises_code(ErrorCode.TOPIC_AUTHORIZATION_FAILED, ottla.BrokerError):
                len(table)


@pytest.mark.parametrize("kind", ["Table", "Producer", "Consumer"])
async def test_a_client_that_is_started_twice_runs_its_tasks_once(kind: str) -> None:
    async with running(configs=COMPACTED) as cluster:
        client = table_of(cluster) if kind == "Table" else getattr(ottla, kind)(addresses(cluster))
        await asyncio.gather(client.start(), client.start())
        async with client:
            assert [task.get_name() for task in asyncio.all_tasks()].count(client._background._name) == 1


async def test_mistakes_are_refused() -> None:
    async with opened() as (cluster, table):
        with pytest.raises(TypeError, match="keys are bytes"):
            table.get("12A")
        with pytest.raises(TypeError, match="is str, not bytes"):
            await table.update(KEY, lambda _: "anna")
        with pytest.raises(TypeError, match="pass a plain function"):
            await table.update(KEY, b"anna")
        with pytest.raises(ottla.ClientError, match="is not started"):
            len(table_of(cluster))
        await cluster.admin.alter_topic_configs(TOPIC, set_={"delete.retention.ms": "100"})
        await cluster.admin.create_topic("wide", partitions=201, replication_factor=1)
        for topic, reason in ((TOPIC, "could miss that a key was deleted"), ("wide", "reads at most 200")):
            with pytest.raises(ottla.ClientError, match=reason):
                await ottla.Table(topic, addresses(cluster)).start()


KEYS = [key for number in range(40) if partition_for_key(key := b"%d" % number, 2) == 0]


async def deliver_and_lose(send):
    await send()
    raise LOST


@pytest.mark.parametrize("steps", [(), (deliver_and_lose,), (fail(LOST), fail(TOO_OLD))])
async def test_concurrent_updates_share_a_request_and_are_each_applied_once(steps):
    async with opened() as (_, table):
        with attempts(*steps) as requests:
            assert set(await asyncio.gather(*(table.update(key, Increment()) for key in KEYS))) == {b"1"}
        assert [record.key for record in requests[0].publish.records] == KEYS
        assert dict(table) == dict.fromkeys(KEYS, b"1")


async def test_the_conflict_or_the_size_of_one_key_fails_no_other_update():
    async with opened({"max.message.bytes": "10000"}) as (cluster, table):

        async def after_a_rival(send):
            await write(cluster, "5", KEYS[0])
            return await send()

        with attempts(after_a_rival):
            await asyncio.gather(*(table.update(key, Increment()) for key in KEYS))
        assert dict(table) == dict.fromkeys(KEYS, b"1") | {KEYS[0]: b"6"}
        large, small = table.update(KEYS[0], lambda _: bytes(20_000)), table.update(KEYS[1], Increment())
        refusal, value = await asyncio.gather(large, small, return_exceptions=True)
        assert (type(refusal), value) == (ottla.BrokerError, b"2")


async def test_another_update_takes_over_the_request_of_a_cancelled_one():
    async with opened() as (_, table), asyncio.TaskGroup() as tasks:

        async def cancel_after_sending(send):
            await send()
            first.cancel()
            await asyncio.Event().wait()

        with attempts(cancel_after_sending) as requests:
            first, second = (tasks.create_task(table.update(key, Increment())) for key in KEYS[:2])
            assert await second == b"1"
        assert requests == 2 * requests[:1]
