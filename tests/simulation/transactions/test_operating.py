"""What an operator sees of transactions, and that an abort never tears one."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

from ottla import Admin, Consumer, Producer
from ottla.client.channels import CHANNELS
from ottla.client.errors import BrokerError, ClientError
from ottla.client.fetching.single_fetch import fetch_batches
from ottla.client.group_diagnosis import diagnose
from ottla.client.group_survey import survey
from ottla.client.records import TopicPartition
from ottla.cluster.counters import NodeCounters
from ottla.cluster.metrics.kafka_names import STRIMZI, families
from ottla.cluster.metrics.positions import STUCK_S
from ottla.cluster.node import node_survey
from ottla.cluster.node.broker import Broker
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.security.audit.events import AuditEvent
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.transactions.core.errors import ProducerFencedError
from ottla.cluster.transactions.markers import MarkerWriter
from ottla.cluster.transactions.open_transactions import OpenTransactionService
from ottla.console_worker.messages.labeled_records import LABELS, labeled_records
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import until
from tests.cluster.security.authorization.secured import BOOTSTRAP, EVERYTHING, allow, secured_node
from tests.simulation.brokers import TOPIC
from tests.simulation.transactions.clients import RawProducer, TransactionCluster, transaction_cluster

pytestmark = pytest.mark.virtual_time

both_protocols = pytest.mark.parametrize("is_v2", [False, True], ids=["classic", "kip-890"])


@asynccontextmanager
async def operated(*, is_v2: bool = False) -> AsyncIterator[tuple[TransactionCluster, Admin, RawProducer]]:
    async with transaction_cluster() as cluster:
        CHANNELS.set(SimChannels(cluster))
        async with Admin([node.address for node in cluster.nodes]) as admin:
            yield cluster, admin, await RawProducer(cluster, is_v2).init()


async def leave_hanging(producer: RawProducer) -> None:
    """Append a batch to partition 0 of which the coordinator does not know."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ProducerTransaction, "check", lambda *_: None)
        await producer.produce("hanging", 0)


async def unreachable(*_: object) -> None:
    raise PeerGoneError("lost")


def during_check(
    patch: pytest.MonkeyPatch, before: Callable[[], Awaitable[None]], after: Callable[[], Awaitable[None]]
) -> None:
    """Run something just before and just after the coordinator is searched."""
    search = OpenTransactionService.handle_rpc

    async def handle(*arguments: Any) -> object:
        patch.undo()
        await before()
        reply = await search(*arguments)
        await after()
        return reply

    patch.setattr(OpenTransactionService, "handle_rpc", handle)


async def explain(cluster: TransactionCluster, admin: Admin) -> str:
    """Diagnose group g as if it had not moved for two minutes."""
    facts = await survey(admin, "g", cluster.wall_ms())
    return " ".join(diagnose(facts._replace(now_ms=facts.now_ms + 120_000), facts))


@both_protocols
async def test_an_abort_ends_all_partitions_fences_the_producer_and_is_audited(is_v2: bool) -> None:
    async with operated(is_v2=is_v2) as (cluster, admin, producer):
        events: list[AuditEvent] = []
        for broker in cluster.brokers():
            broker.transactions.admin.on_audit_event.add(events.append)
        await producer.send("a", 0)
        await producer.send("b", 1)
        for node in cluster.nodes:
            async with Admin(node.address) as through_one:
                assert [where.partition for where in (await through_one.describe_transaction("p")).partitions] == [0, 1]
        assert await admin.hanging_transactions() == []
        with pytest.raises(BrokerError, match=r"does not hang.* transactional id p"):
            await admin.abort_hanging_transaction(TOPIC, 0, 0)
        (listed,) = await admin.transactions()
        await admin.abort_transaction(listed)
        assert [(event.event, event.resource) for event in events] == [("transaction_aborted", "transactional_id:p")]
        await admin.abort_transaction(listed)
        assert await cluster.final_values() == []
        for request in (lambda: producer.end(commit=True), producer.init):
            with pytest.raises(ProducerFencedError):
                await request()


@both_protocols
async def test_neither_a_decided_nor_a_later_transaction_is_aborted(
    is_v2: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with operated(is_v2=is_v2) as (cluster, admin, producer):
        await producer.send("a")
        first = await admin.describe_transaction("p")
        monkeypatch.setattr(MarkerWriter, "handle_rpc", unreachable)
        await producer.end(commit=True)
        assert await admin.hanging_transactions() == []
        with pytest.raises(BrokerError, match="nothing was aborted"):
            await admin.abort_transaction(await admin.describe_transaction("p"))
        monkeypatch.undo()
        await producer.send("b")
        with pytest.raises(BrokerError, match="nothing was aborted"):
            await admin.abort_transaction(first)
        await producer.end(commit=True)
        assert await cluster.final_values() == ["a", "b"]


async def test_a_hanging_transaction_is_found_named_and_aborted() -> None:
    async with operated() as (cluster, admin, producer):
        await leave_hanging(producer)
        await producer.send("in another partition", 1)
        await cluster.commit_offset(0)
        assert [(hanging.partition, hanging.start_offset) for hanging in await admin.hanging_transactions()] == [(0, 0)]
        assert f"abort --topic {TOPIC} --partition 0 --start-offset 0" in await explain(cluster, admin)
        with pytest.raises(BrokerError, match="no open transaction begins at offset 1"):
            await admin.abort_hanging_transaction(TOPIC, 0, 1)
        await admin.abort_hanging_transaction(TOPIC, 0, 0)
        await producer.end(commit=True)
        assert await cluster.final_values() == ["in another partition"]


async def test_a_transaction_that_ends_during_the_check_does_not_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    async with operated() as (cluster, admin, producer):

        async def complete() -> None:
            await producer.end(commit=True)
            await until(lambda: cluster.coordinator.transactions.coordinators.counters.commits == 1, 1, "the commit")

        await producer.send("a")
        during_check(monkeypatch, complete, lambda: producer.send("b"))
        assert await admin.hanging_transactions() == []


async def test_a_hanging_transaction_that_its_producer_continues_is_not_aborted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with operated() as (_, admin, producer):
        await leave_hanging(producer)
        during_check(monkeypatch, lambda: asyncio.sleep(0), lambda: producer.send("b"))
        with pytest.raises(BrokerError, match="does not hang"):
            await admin.abort_hanging_transaction(TOPIC, 0, 0)


@pytest.mark.parametrize("fault", ["unreachable", "loading"])
async def test_nothing_hangs_while_a_coordinator_cannot_answer(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async with operated() as (cluster, admin, producer):
        await producer.send("a")
        await cluster.commit_offset(0)
        if fault == "loading":
            monkeypatch.setattr(cluster.coordinator.transactions.coordinators.runtime.shard("p"), "_loaded", False)
        else:
            monkeypatch.setattr(OpenTransactionService, "handle_rpc", unreachable)
        for request in (admin.hanging_transactions, lambda: admin.abort_hanging_transaction(TOPIC, 0, 0)):
            with pytest.raises(ClientError, match="down or loading"):
                await request()
        assert "wait for a transaction of producer" in await explain(cluster, admin)


async def test_a_denied_transactional_id_is_neither_shown_nor_hanging() -> None:
    async with secured_node() as node, Admin(BOOTSTRAP) as admin:
        all_rights = [*EVERYTHING, allow(Operation.ALL, ResourceKind.TRANSACTIONAL_ID, "secret")]
        await node.set_acls(all_rights)
        async with Producer(BOOTSTRAP, transactional_id="secret") as producer, producer.transaction() as tx:
            await (await tx.send("orders", b"a"))
            describes = [allow(Operation.DESCRIBE, acl[0].kind, acl[0].name) for acl in EVERYTHING]
            for acls, name, shows_producer in (
                (describes, "", False),
                (EVERYTHING, "", True),
                (all_rights, "secret", True),
            ):
                await node.set_acls(acls)
                transaction = (await survey(admin, "billing", 0)).partitions[0].waits_for
                assert (transaction.transactional_id, transaction.producer_id >= 0) == (name, shows_producer)
                assert not transaction.hanging
                assert await admin.hanging_transactions() == []
                assert len(await admin.transactions()) == bool(name)


async def test_a_group_is_stuck_only_before_a_committed_record() -> None:
    async with operated() as (cluster, admin, producer):

        async def lags() -> set[int]:
            (group,) = (await cluster.leader(TOPIC, 1).survey.collect_facts()).groups
            return {group.lags[0].lag, (await survey(admin, "g", 0)).lag}

        async def is_stuck_later() -> bool:
            for _ in range(3):
                await explain(cluster, admin)
                await asyncio.sleep(STUCK_S)
            return "stuck" in await explain(cluster, admin)

        await producer.send("a")
        await producer.end(commit=True)
        await cluster.until_stable()
        await cluster.commit_offset(1)
        async with Consumer(cluster.nodes[0].address, group_id="g", enable_auto_commit=False) as member:
            await member.subscribe(TOPIC)
            while not member.assignment:
                await member.poll(0.1)
            assert await lags() == {0}
            for _ in range(5):
                await producer.send("aborted")
            await asyncio.sleep(3)
            assert await lags() == {6}
            assert await explain(cluster, admin) == (
                f"{TOPIC}-0: read_committed consumers wait for transaction p of producer {producer.id.producer_id}, "
                "open for 3 s. `ottla transactions describe p` shows its state and its timeout."
            )
            await producer.end(commit=False)
            await cluster.until_stable()
            assert await lags() == {0}
            assert not await is_stuck_later()
            await producer.send("b")
            await producer.end(commit=True)
            await cluster.until_stable()
            assert await lags() == {9}
            assert await is_stuck_later()
            assert await cluster.commit_offset(9, producer) == 0
            assert "transaction" not in await explain(cluster, admin)
            await asyncio.sleep(5)
            assert "next offsets are part of transaction p" in await explain(cluster, admin)


async def test_the_console_labels_aborted_and_pending_records() -> None:
    async with operated() as (cluster, admin, producer):
        other = await RawProducer(cluster, False, "other").init()
        for sender in (producer, other, producer):
            await sender.send("a")
        await producer.end(commit=False)
        await other.end(commit=True)
        await cluster.until_stable()
        await producer.send("open")
        fetched = await fetch_batches(admin._view, TopicPartition(TOPIC, 0), 0, 10_000, "read_uncommitted")
        assert [LABELS.get(type(record)) for record in labeled_records(fetched)] == [
            "aborted",
            None,
            "aborted",
            "pending",
        ]


async def test_metrics_count_outcomes_and_show_open_and_hanging_transactions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asyncio, "to_thread", lambda function: asyncio.sleep(0, function()))

    async def metrics(broker: Broker, *suffixes: str) -> list[int]:
        snapshot = await node_survey.NodeSurvey(broker, cluster.node(broker.node_id).disk, NodeCounters(), dict).facts()
        named = await families(snapshot, STRIMZI)
        return [
            int(sum(sample.value for family in named if family.name.endswith(suffix) for sample in family.samples))
            for suffix in suffixes
        ]

    async with operated() as (cluster, _, producer):
        for commit in (True, True, True, False):
            await producer.send("a", 1)
            await producer.end(commit=commit)
        await leave_hanging(producer)
        await (await RawProducer(cluster, True, "slow").init(3000)).send("b", 1)
        await asyncio.sleep(2)
        names = ("transactions_open", "oldest_age_seconds", "committed_total", "aborted_total", "timed_out_total")
        assert await metrics(cluster.coordinator, *names) == [1, 2, 3, 1, 0]
        await asyncio.sleep(2)
        assert await metrics(cluster.coordinator, *names) == [0, 0, 3, 2, 1]
        assert await metrics(cluster.leader(TOPIC), "laststableoffsetlag", "latetransactionscount") == [1, 0]
        monkeypatch.setattr(node_survey, "LATE_MS", 3000 - 900_000)
        assert await metrics(cluster.leader(TOPIC), "latetransactionscount") == [1]
