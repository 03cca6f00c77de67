"""A share consumer that sends Kafka's requests itself, so that it also runs in virtual time."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from typing import Any
from uuid import UUID

from ottla.chaos.clients.ports import ClientSetup, as_text
from ottla.chaos.clients.simulated_kafka.members import SimGroupMember
from ottla.chaos.clients.simulated_kafka.router import KafkaRouter
from ottla.chaos.history import Delivery, OpStatus, ShareFetchOp
from ottla.chaos.shares.worker import KILLED, Decisions, ShareWorker
from ottla.client.errors import BrokerError, ClientError
from ottla.client.kafka.client import KafkaClient
from ottla.client.kafka.errors import broker_error, raise_for_code
from ottla.cluster.shares.core.acknowledgements import AcknowledgeType
from ottla.cluster.shares.core.sessions import FINAL_EPOCH
from ottla.errors import ErrorCode
from ottla.records.stream import decode_batches
from ottla.wire.messages import share_acknowledge, share_fetch
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse

PAUSE_S = 0.1
FETCH_WAIT_MS = 1000
TIMEOUTS_S = 2.0, 7.0
"""With the longer one, a session outlasts the time for which a leader waits for its share coordinator."""


class WireShareConsumer(SimGroupMember):
    """Has one share session with each leader of its partitions. An error ends the session and its connection."""

    def __init__(self, setup: ClientSetup, router: KafkaRouter, worker: ShareWorker) -> None:
        super().__init__(setup, router, self)
        self._worker = worker
        self._member_id = worker.rng.randbytes(11).hex()
        self._topic_id: UUID | None = None
        self._assigned: Collection[int] = ()
        self._by_leader: dict[int, list[int]] = {}

    def own_partitions(self, partitions: Collection[int]) -> None:
        self._assigned = partitions

    async def consume(self) -> None:
        """Return when the member has left. Raises MemberKilledError in an ExceptionGroup."""
        sessions: dict[int, asyncio.Task[None]] = {}
        with closing(self._router):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._send_heartbeats())
                while not self._worker.must_close:
                    await self._find_leaders()
                    for node, partitions in self._by_leader.items():
                        if node not in sessions or sessions[node].done():
                            sessions[node] = tasks.create_task(self._run_session(node, partitions))
                    await asyncio.sleep(PAUSE_S)
            await self.leave_group()

    async def _send_heartbeats(self) -> None:
        while not self._worker.must_close:
            with suppress(ClientError):
                await self.keep_membership()
            await asyncio.sleep(max(PAUSE_S, self._due_s - asyncio.get_running_loop().time()))

    async def _join_or_heartbeat(self) -> None:
        request = ShareGroupHeartbeatRequest(
            group_id=self._setup.group,
            member_id=self._member_id,
            member_epoch=self._epoch,
            subscribed_topic_names=None if self._epoch else (self._setup.topic,),
        )
        response = await self._router.call_coordinator(request, ShareGroupHeartbeatResponse, 1)
        raise_for_code(response.error_code, response.error_message, "ShareGroupHeartbeat")
        self._epoch = response.member_epoch
        if response.assignment is not None:
            self._assigned = ()
            for topic in response.assignment.topic_partitions:
                self._topic_id, self._assigned = topic.topic_id, topic.partitions

    async def _send_leave(self) -> None:
        self._epoch = -1
        await self._join_or_heartbeat()

    async def _find_leaders(self) -> None:
        by_leader = defaultdict(list)
        for partition in self._assigned:
            with suppress(ClientError):
                node, _ = await self._router.leader(partition)
                by_leader[node].append(partition)
        self._by_leader = by_leader

    async def _run_session(self, node: int, partitions: list[int]) -> None:
        worker = self._worker
        client = KafkaClient(sockets=self._setup.sockets, timeout_s=worker.rng.choice(TIMEOUTS_S))
        client.addresses = self._router.addresses
        session = _ShareSession(client, node, self._setup.group, self._member_id, self._topic_id, worker)
        with closing(client), suppress(ClientError), ExitStack() as on_error:
            for partition in partitions:
                on_error.enter_context(self._router.rerouting(partition))
            decisions: Decisions = {}
            while self._by_leader.get(node) == partitions and not worker.must_close:
                if decisions and worker.rng.random() < 0.5:
                    await session.acknowledge(decisions)
                    decisions = {}
                fetches, error = await session.fetch(partitions, decisions)
                decisions = await worker.process(fetches, session.acknowledge)
                if error is not None:
                    await session.acknowledge(decisions, FINAL_EPOCH)
                    raise error
            await session.acknowledge(decisions, FINAL_EPOCH)


class _ShareSession:
    """Sends the requests of one session. They raise ClientError."""

    def __init__(
        self, client: KafkaClient, node: int, group: str, member_id: str, topic_id: UUID | None, worker: ShareWorker
    ) -> None:
        self._client = client
        self._node = node
        self._ids = group, member_id
        self._topic_id = topic_id
        self._worker = worker
        self._epoch = 0
        self._gaps: dict[int, list[int]] = defaultdict(list)
        """The acquired offsets that have no record, by partition."""

    async def fetch(
        self, partitions: Sequence[int], decisions: Decisions
    ) -> tuple[list[ShareFetchOp], ClientError | None]:
        """Acknowledge and fetch with one request. Returns the records, and the error of any partition."""
        worker, batches = self._worker, self._batches(decisions, share_fetch.AcknowledgementBatch)
        entries = tuple(
            share_fetch.FetchPartition(partition_index=partition, acknowledgement_batches=batches.get(partition, ()))
            for partition in partitions
        )
        request = share_fetch.ShareFetchRequest(
            share_session_epoch=self._epoch,
            max_wait_ms=FETCH_WAIT_MS,
            min_bytes=1,
            max_records=worker.rng.choice((1, 3, 500)),
            batch_size=500,
            share_acquire_mode=worker.rng.randrange(2),
            topics=(share_fetch.FetchTopic(topic_id=self._topic_id, partitions=entries),),
        )
        start, fetches, error = worker.now(), [], None
        with worker.acknowledging(decisions) as results:
            try:
                response = await self._call(request, share_fetch.ShareFetchResponse)
            except (ClientError, asyncio.CancelledError) as failure:
                is_refused = isinstance(failure, BrokerError) or isinstance(failure.__cause__, ConnectionRefusedError)
                worker.fetch_failed(start, partitions, str(failure) or KILLED, is_refused=is_refused)
                raise
            for entry in (entry for topic in response.responses for entry in topic.partitions):
                partition = entry.partition_index
                results[partition] = _result(entry.acknowledge_error_code, entry.acknowledge_error_message)
                if entry.error_code:
                    error = broker_error(entry.error_code, entry.error_message, "ShareFetch")
                    worker.fetch_failed(start, [partition], str(error), is_refused=True)
                elif records := list(self._acquired(entry)):
                    fetches.append(worker.received(start, partition, records))
        return fetches, error

    def _acquired(self, entry: share_fetch.PartitionData) -> Iterator[Delivery]:
        values = {record.offset: as_text(record.value) for record in decode_batches(memoryview(entry.records))}
        for acquired in entry.acquired_records:
            for offset in range(acquired.first_offset, acquired.last_offset + 1):
                if offset in values:
                    yield Delivery(offset, values[offset], acquired.delivery_count)
                else:
                    self._gaps[entry.partition_index].append(offset)

    async def acknowledge(self, decisions: Decisions, epoch: int | None = None) -> None:
        """Send a ShareAcknowledge. The final epoch closes the session."""
        entries = tuple(
            share_acknowledge.AcknowledgePartition(partition_index=partition, acknowledgement_batches=batches)
            for partition, batches in self._batches(decisions, share_acknowledge.AcknowledgementBatch).items()
        )
        request = share_acknowledge.ShareAcknowledgeRequest(
            share_session_epoch=epoch or self._epoch,
            is_renew_ack=any("renew" in types for types in decisions.values()),
            topics=(share_acknowledge.AcknowledgeTopic(topic_id=self._topic_id, partitions=entries),),
        )
        with self._worker.acknowledging(decisions) as results:
            response = await self._call(request, share_acknowledge.ShareAcknowledgeResponse)
            for entry in (entry for topic in response.responses for entry in topic.partitions):
                results[entry.partition_index] = _result(entry.error_code, entry.error_message)

    def _batches(self, decisions: Decisions, new_batch: Callable[..., Any]) -> dict[int, tuple[Any, ...]]:
        """Return the acknowledgements by partition, with those of the gaps."""
        types = {partition: dict.fromkeys(gaps, AcknowledgeType.GAP) for partition, gaps in self._gaps.items()}
        self._gaps.clear()
        for fetch, names in decisions.items():
            for record, name in zip(fetch.records, names, strict=True):
                types.setdefault(fetch.partition, {})[record.offset] = AcknowledgeType[name.upper()]
        return {
            partition: tuple(
                new_batch(first_offset=offset, last_offset=offset, acknowledge_types=(by_offset[offset],))
                for offset in sorted(by_offset)
            )
            for partition, by_offset in types.items()
        }

    async def _call[R: (share_fetch.ShareFetchResponse, share_acknowledge.ShareAcknowledgeResponse)](
        self, request: share_fetch.ShareFetchRequest | share_acknowledge.ShareAcknowledgeRequest, response_type: type[R]
    ) -> R:
        request.group_id, request.member_id = self._ids
        response = await self._client.call(self._node, request, response_type, 2)
        raise_for_code(response.error_code, response.error_message, type(request).__name__)
        self._epoch += 1
        return response


def _result(code: int, message: str | None) -> tuple[OpStatus, str]:
    if not code:
        return "ok", ""
    return "fail" if code == ErrorCode.INVALID_RECORD_STATE else "info", message or f"error {code}"
