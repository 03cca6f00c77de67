"""Fetch over the Kafka protocol, with fetch sessions."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import compress
from typing import Any
from uuid import UUID

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.event_loop.yield_budget import YieldBudget, clear_in_pieces, collect_in_pieces, map_in_pieces
from ottla.cluster.limits.quota_buckets import ClientQuotas, throttle_ms
from ottla.cluster.limits.send_budget import Reservation, SendBudget
from ottla.cluster.listeners.kafka.addresses import node_endpoints
from ottla.cluster.listeners.kafka.fetch_sessions import (
    FINAL_EPOCH,
    INITIAL_EPOCH,
    NO_SESSION,
    PARTITIONS_MAX,
    FetchSession,
    FetchSessions,
    PartitionKey,
    RequestedPartition,
    SentPartition,
)
from ottla.cluster.listeners.kafka.idle_polls import MAX_WAIT_S, IdlePolls, PollRequest
from ottla.cluster.listeners.kafka.racks import Racks
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.listeners.kafka.transaction_versions import isolation_of
from ottla.cluster.services.fetch import FetchClient, Fetched, FetchPosition, FetchService
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE
from ottla.kraft.metadata.errors import UnknownTopicIdError
from ottla.kraft.metadata_cache import Metadata
from ottla.records.buffer import Buffer
from ottla.wire.errors import WireError
from ottla.wire.fetch import TOPIC_IDS, PartitionFetched, TopicFetched, encode_fetched
from ottla.wire.messages.fetch import FetchRequest, FetchTopic, ForgottenTopic

MAX_RESPONSE_BYTES = 55 << 20
"""Default of Kafka's broker setting fetch.max.bytes."""
MAX_PARTITIONS_PER_STEP = 1000
"""A response with more partitions is encoded in a thread, since that takes 5 ms."""
EMPTY = memoryview(b"")
STORAGE_ERROR_FROM = 6
"""From this version on, clients know that KAFKA_STORAGE_ERROR is retriable (KIP-112)."""
ANY_REPLICA_FROM = 11
"""From this version on, clients accept a preferred replica and may read from followers (KIP-392)."""


class KafkaFetch:
    """Answers Fetch requests with and without sessions.

    `metadata` provides topics by id and the addresses of new leaders.
    """

    def __init__(
        self,
        handler: FetchService,
        sessions: FetchSessions,
        metadata: Metadata,
        racks: Racks,
        quotas: ClientQuotas,
        unsent: SendBudget,
    ) -> None:
        self.quotas = quotas
        self._unsent = unsent
        self._racks = racks
        self._handler = handler
        self._sessions = sessions
        self._metadata = metadata
        self.idle_polls = IdlePolls(handler, sessions, quotas)

    async def answer(
        self, client: Client, request: FetchRequest, mute: Callable[[float], None], poll: PollRequest | None = None
    ) -> Sequence[Buffer]:
        """Return the response body in pieces.

        `mute` is called with the seconds for which the connection must be throttled. `poll` is the encoded request, by
        which a repetition is recognized.
        """
        # The connection counts what it cannot send at once.
        with self._unsent.reserve(client.caller.principal, client.connection_id) as reservation:
            return await self._answer(client, request, mute, poll, reservation)

    async def _answer(
        self,
        client: Client,
        request: FetchRequest,
        mute: Callable[[float], None],
        poll: PollRequest | None,
        reservation: Reservation,
    ) -> Sequence[Buffer]:
        version = client.api_version
        if client.connection is not None:
            client.connection.idle_poll = None
        try:
            session, partitions = await self._partitions(request, client.caller.principal)
        except OttlaError as error:
            return encode_fetched((), version, error_code=error.code)
        results, read, throttle_s = await self._read(partitions, request, client, reservation)
        session_id = NO_SESSION
        if session is not None:
            session_id = session.session_id
            incremental = request.session_epoch > INITIAL_EPOCH
            included = await map_in_pieces(results, lambda entry: _must_send(session, *entry))
            if incremental:
                results = list(compress(results, included))
        yield_budget = YieldBudget()
        await yield_budget.pause()
        throttle_s = max(throttle_s, self.quotas.request_throttle_s(client.caller))
        if throttle_s:
            mute(throttle_s)
        leaders = {partition.leader_id for _, partition in results if partition.leader_id >= 0}
        await yield_budget.pause()
        endpoints = node_endpoints(self._metadata.image, leaders, client.caller.listener) if leaders else ()

        def encoded() -> list[Buffer]:
            return encode_fetched(
                _by_topic(results),
                version,
                session_id=session_id,
                endpoints=endpoints,
                throttle_ms=throttle_ms(throttle_s),
            )

        pieces = encoded() if len(results) <= MAX_PARTITIONS_PER_STEP else await run_in_cpu_thread(encoded)
        answered_all = session is None and len(read) == len(partitions)
        if poll is not None and client.connection is not None and (answered_all or not results):
            client.connection.idle_poll = self.idle_polls.remember(client.caller, poll, request, session, read, pieces)
        if len(results) > MAX_PARTITIONS_PER_STEP:
            lists: list[list[Any]] = [list(partitions), list(results), list(read)]
            del partitions, results, read
            await clear_in_pieces(*lists)
        return pieces

    async def _partitions(
        self, request: FetchRequest, principal: str
    ) -> tuple[FetchSession | None, Sequence[tuple[PartitionKey, RequestedPartition]]]:
        """Return the partitions to read and their session. Raises session errors and WireError."""
        requested = await _requested_partitions(request.topics)
        session_id = self._sessions.own_id(request.session_id, principal)
        if request.session_epoch in (INITIAL_EPOCH, FINAL_EPOCH):
            self._sessions.end(session_id)
            if request.session_epoch == FINAL_EPOCH:
                return None, requested
            return self._sessions.create_session(requested, principal), requested
        forgotten = _forgotten(request.forgotten_topics_data)
        session = self._sessions.continue_session(session_id, request.session_epoch, requested, forgotten)
        return session, list(session.partitions.items())

    async def _read(
        self,
        partitions: Sequence[tuple[PartitionKey, RequestedPartition]],
        request: FetchRequest,
        client: Client,
        reservation: Reservation,
    ) -> tuple[Sequence[tuple[PartitionKey, PartitionFetched]], Sequence[tuple[FetchPosition, Fetched]], float]:
        """Return the response for each partition, the data that was read for it, and the seconds to throttle."""
        by_id = client.api_version >= TOPIC_IDS
        known: list[tuple[PartitionKey, FetchPosition]] = []
        results: dict[PartitionKey, PartitionFetched] = {}
        image = self._metadata.image
        yield_budget = YieldBudget()
        for key, requested in partitions:
            await yield_budget.pause()
            name = key.topic
            if by_id:
                topic = None if key.topic_id is None else image.topics_by_id.get(key.topic_id)
                if topic is None:
                    error = UnknownTopicIdError(f"no topic has the id {key.topic_id}")
                    results[key] = _failed(key.partition, error)
                    self._handler.clients.count_error(client.caller, error.code, "")
                    continue
                name = topic.name
            known.append(
                (key, FetchPosition(name, key.partition, requested.offset, requested.leader_epoch, requested.max_bytes))
            )
        positions = await collect_in_pieces((position for _, position in known), yield_budget)
        wait_s = 0.0 if results else min(max(request.max_wait_ms, 0) / 1000, MAX_WAIT_S)
        max_bytes = min(max(request.max_bytes, 0), MAX_RESPONSE_BYTES)
        max_bytes = self.quotas.limit_to_burst(client.caller, CONSUMER_BYTE_RATE, max_bytes)
        reads = await self._handler.fetch(
            client.caller,
            positions,
            max_wait_s=wait_s,
            min_bytes=request.min_bytes,
            max_bytes=max_bytes,
            reader=FetchClient(
                client.api_version >= ANY_REPLICA_FROM,
                self._racks.near(request.rack_id, client.caller.listener) if request.rack_id else None,
                isolation_of(request.isolation_level),
                skips_empty_batches=True,
            ),
            reservation=reservation,
            counted=False,
        )
        is_served, throttle_s = self._charge(client, sum(len(result.batches) for result in reads))
        if not is_served:
            reads = await map_in_pieces(reads, lambda result: result._replace(batches=EMPTY, aborted=()))
        for position, result in zip(positions, reads, strict=True):
            self._handler.answered(position, result, len(result.batches))
            if result.error is not None:
                self._handler.clients.count_error(client.caller, result.error.code, position.topic)
        fetched = await map_in_pieces(
            reads, partial(_fetched, client.api_version, lists_aborted=bool(request.isolation_level))
        )
        results |= zip((key for key, _ in known), fetched, strict=True)
        read = await collect_in_pieces(zip(positions, reads, strict=True))
        return await collect_in_pieces((key, results[key]) for key, _ in partitions), read, throttle_s

    def _charge(self, client: Client, size: int) -> tuple[bool, float]:
        """Count the records of a response. Returns whether the client gets them, and the seconds to throttle it."""
        if client.connection is not None and client.connection.session_expired:
            # The records may have been appended after the expiry. The client gets them after its next login.
            return False, 0.0
        if wait_s := self.quotas.consumer_wait_s(client.caller):
            return False, wait_s
        return True, self.quotas.charge_quota(client.caller, CONSUMER_BYTE_RATE, size)


def _must_send(session: FetchSession, key: PartitionKey, partition: PartitionFetched) -> bool:
    state = SentPartition(partition.high_watermark, partition.log_start_offset, partition.error_code)
    return session.must_send(key, state, len(partition.records)) or partition.preferred_read_replica >= 0


async def _requested_partitions(topics: Sequence[FetchTopic]) -> list[tuple[PartitionKey, RequestedPartition]]:
    """Return each partition once: as in Kafka, at its first place and with its last position. Raises WireError."""
    if (count := sum(len(topic.partitions) for topic in topics)) > PARTITIONS_MAX:
        raise WireError(f"a Fetch of {count} partitions; the maximum is {PARTITIONS_MAX}")
    positions, yield_budget = {}, YieldBudget()
    for topic in topics:
        for entry in topic.partitions:
            await yield_budget.pause()
            position = RequestedPartition(entry.fetch_offset, entry.current_leader_epoch, entry.partition_max_bytes)
            positions[PartitionKey(topic.topic, topic.topic_id, entry.partition)] = position
    return list(positions.items())


def _forgotten(topics: Iterable[ForgottenTopic]) -> Iterable[PartitionKey]:
    for topic in topics:
        for partition in topic.partitions:
            yield PartitionKey(topic.topic, topic.topic_id, partition)


def _fetched(version: int, result: Fetched, *, lists_aborted: bool) -> PartitionFetched:
    if result.error is not None:
        if result.error.code is ErrorCode.KAFKA_STORAGE_ERROR and version < STORAGE_ERROR_FROM:
            return PartitionFetched(result.partition, ErrorCode.NOT_LEADER_OR_FOLLOWER, -1, -1, EMPTY)
        return _failed(result.partition, result.error)
    return PartitionFetched(
        result.partition,
        ErrorCode.NONE,
        result.high_watermark,
        result.log_start_offset,
        result.batches,
        preferred_read_replica=result.read_from,
        last_stable_offset=result.last_stable_offset,
        aborted=result.aborted if lists_aborted else None,
    )


def _failed(partition: int, error: OttlaError) -> PartitionFetched:
    leader = (-1, -1)
    if isinstance(error, NotLeaderOrFollowerError) and error.leader_id >= 0:
        leader = (error.leader_id, error.leader_epoch)
    return PartitionFetched(partition, error.code, -1, -1, EMPTY, *leader)


def _by_topic(results: Iterable[tuple[PartitionKey, PartitionFetched]]) -> list[TopicFetched]:
    topics: dict[tuple[str, UUID | None], list[PartitionFetched]] = {}
    for key, partition in results:
        topics.setdefault((key.topic, key.topic_id), []).append(partition)
    return [TopicFetched(*topic, partitions) for topic, partitions in topics.items()]
