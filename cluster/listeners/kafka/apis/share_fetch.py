"""ShareFetch and ShareAcknowledge over the Kafka protocol (KIP-932)."""

import asyncio
from collections.abc import Iterable, Iterator
from itertools import chain
from uuid import UUID

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.event_loop.yield_budget import collect_in_pieces
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.kafka.addresses import node_endpoints
from ottla.cluster.listeners.kafka.idle_polls import MAX_WAIT_S
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.shares.acquisition import FetchLimits
from ottla.cluster.shares.core.acknowledgements import AcknowledgementBatch
from ottla.cluster.shares.core.errors import InvalidShareRequestError, ShareSessionLimitReachedError
from ottla.cluster.shares.core.sessions import INITIAL_EPOCH, PARTITIONS_MAX, SessionPartition
from ottla.cluster.shares.fetch import ShareFetched, ShareFetchService, ShareRequest
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE
from ottla.kraft.metadata.records import NIL_ID
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.messages import share_acknowledge, share_fetch
from ottla.wire.messages.share_acknowledge import ShareAcknowledgeRequest, ShareAcknowledgeResponse
from ottla.wire.messages.share_fetch import ShareFetchRequest, ShareFetchResponse
from ottla.wire.produce import NodeEndpoint

MAX_RESPONSE_BYTES = 8 << 20
"""The records of a response are copied, which takes a few milliseconds at this size."""
BATCH_OPTIMIZED, RECORD_LIMIT = 0, 1
"""The acquire modes of KIP-1206."""
_FETCH_ERRORS = frozenset(
    {
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
"""The errors of a partition that clients expect in a fetch. Java's share consumer throws an exception for others."""


class KafkaShareFetch:
    """Answers the requests of share consumers to the leaders of their partitions."""

    def __init__(self, shares: ShareFetchService, metadata: Metadata, quotas: ClientQuotas, unsent: SendBudget) -> None:
        self._shares = shares
        self._metadata = metadata
        self._quotas = quotas
        self._unsent = unsent

    async def fetch(self, client: Client, request: ShareFetchRequest) -> ShareFetchResponse:
        """Answer ShareFetch."""
        caller = client.caller
        try:
            common, limits = _share_request(client, request), self._limits(client, request)
            forgotten = [
                (topic.topic_id or NIL_ID, index)
                for topic in request.forgotten_topics_data
                for index in topic.partitions
            ]
            with self._unsent.reserve(caller.principal, client.connection_id) as reservation:
                result = await self._shares.fetch(caller, common, forgotten, limits, reservation)
        except OttlaError as error:
            if isinstance(error, ShareSessionLimitReachedError):
                # Clients repeat the request without a pause (KAFKA-19637).
                await asyncio.sleep(_max_wait_s(request))
            return ShareFetchResponse(error_code=error.code, error_message=str(error))
        size = sum(len(acquired.batches) for acquired in result.acquired.values())
        self._quotas.charge_quota(caller, CONSUMER_BYTE_RATE, size)
        # Only the first response of a session lists the partitions without news.
        named = common.acknowledgements if request.share_session_epoch == INITIAL_EPOCH else ()
        answered = dict.fromkeys(chain(named, *result))
        partitions = await collect_in_pieces((partition, _fetched(partition, result)) for partition in answered)
        return ShareFetchResponse(
            acquisition_lock_timeout_ms=self._shares.lock_duration_ms(common.group_id),
            responses=tuple(
                share_fetch.ShareFetchableTopicResponse(topic_id=topic_id, partitions=entries)
                for topic_id, entries in _by_topic(partitions)
            ),
            node_endpoints=tuple(
                share_fetch.NodeEndpoint(**endpoint._asdict())
                for endpoint in self._endpoints(client, chain(result.errors.values(), result.acknowledged.values()))
            ),
        )

    def _limits(self, client: Client, request: ShareFetchRequest) -> FetchLimits:
        if request.share_acquire_mode not in (BATCH_OPTIMIZED, RECORD_LIMIT):
            raise InvalidShareRequestError(f"there is no acquire mode {request.share_acquire_mode}: use 0 or 1")
        if request.is_renew_ack and any(
            (request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records)
        ):
            raise InvalidShareRequestError("a ShareFetch that renews locks fetches nothing: set its limits to 0")
        if self._quotas.consumer_wait_s(client.caller):
            return FetchLimits(0, 0, 0, 0, True)
        max_bytes = min(request.max_bytes, MAX_RESPONSE_BYTES)
        return FetchLimits(
            max_wait_s=_max_wait_s(request),
            min_bytes=request.min_bytes,
            max_bytes=self._quotas.limit_to_burst(client.caller, CONSUMER_BYTE_RATE, max_bytes),
            max_records=request.max_records,
            whole_batches=request.share_acquire_mode == BATCH_OPTIMIZED,
        )

    async def acknowledge(self, client: Client, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse:
        """Answer ShareAcknowledge."""
        try:
            common = _share_request(client, request)
            errors = await self._shares.acknowledge(client.caller, common)
        except OttlaError as error:
            return ShareAcknowledgeResponse(error_code=error.code, error_message=str(error))
        partitions = await collect_in_pieces(
            (partition, _acknowledged(partition, error)) for partition, error in errors.items()
        )
        return ShareAcknowledgeResponse(
            acquisition_lock_timeout_ms=self._shares.lock_duration_ms(common.group_id),
            responses=tuple(
                share_acknowledge.ShareAcknowledgeTopicResponse(topic_id=topic_id, partitions=entries)
                for topic_id, entries in _by_topic(partitions)
            ),
            node_endpoints=tuple(
                share_acknowledge.NodeEndpoint(**endpoint._asdict())
                for endpoint in self._endpoints(client, errors.values())
            ),
        )

    def _endpoints(self, client: Client, errors: Iterable[OttlaError | None]) -> list[NodeEndpoint]:
        leaders = {_leader_hint(error)["leader_id"] for error in errors if isinstance(error, NotLeaderOrFollowerError)}
        return node_endpoints(self._metadata.image, leaders, client.caller.listener)


def _max_wait_s(request: ShareFetchRequest) -> float:
    return min(max(request.max_wait_ms, 0) / 1000, MAX_WAIT_S)


def _share_request(client: Client, request: ShareFetchRequest | ShareAcknowledgeRequest) -> ShareRequest:
    """Return what both requests have. Raises InvalidShareRequestError."""
    forgotten = request.forgotten_topics_data if isinstance(request, ShareFetchRequest) else ()
    count = sum(len(topic.partitions) or 1 for topics in (request.topics, forgotten) for topic in topics)
    if count > 2 * PARTITIONS_MAX:
        raise InvalidShareRequestError(f"a request for {count} partitions; a share session has up to {PARTITIONS_MAX}")
    acknowledgements: dict[SessionPartition, list[AcknowledgementBatch]] = {}
    for topic in request.topics:
        for entry in topic.partitions:
            batches = acknowledgements.setdefault((topic.topic_id or NIL_ID, entry.partition_index), [])
            batches += entry.acknowledgement_batches
    return ShareRequest(
        request.group_id or "",
        request.member_id or "",
        request.share_session_epoch,
        acknowledgements,
        request.is_renew_ack,
        client.connection,
    )


def _leader_hint(*errors: OttlaError | None) -> dict[str, int]:
    """Return the leader that an error names (KIP-951). Clients take a node id of 0 for a real one."""
    for error in errors:
        if isinstance(error, NotLeaderOrFollowerError) and error.leader_id >= 0:
            return {"leader_id": error.leader_id, "leader_epoch": error.leader_epoch}
    return {"leader_id": -1, "leader_epoch": -1}


def _fetched(partition: SessionPartition, result: ShareFetched) -> share_fetch.PartitionData:
    error, acknowledge_error = result.errors.get(partition), result.acknowledged.get(partition)
    leader = share_fetch.LeaderIdAndEpoch(**_leader_hint(error, acknowledge_error))
    entry = share_fetch.PartitionData(partition_index=partition[1], current_leader=leader)
    if error is not None:
        entry.error_code = error.code if error.code in _FETCH_ERRORS else ErrorCode.NOT_LEADER_OR_FOLLOWER
        entry.error_message = str(error)
    if acknowledge_error is not None:
        entry.acknowledge_error_code, entry.acknowledge_error_message = acknowledge_error.code, str(acknowledge_error)
    if (acquired := result.acquired.get(partition)) is not None:
        entry.records = acquired.batches
        entry.acquired_records = tuple(
            share_fetch.AcquiredRecords(first_offset=first, last_offset=end - 1, delivery_count=delivery_count)
            for first, end, _, delivery_count, *_ in acquired.ranges
        )
    return entry


def _acknowledged(partition: SessionPartition, error: OttlaError | None) -> share_acknowledge.PartitionData:
    leader = share_acknowledge.LeaderIdAndEpoch(**_leader_hint(error))
    entry = share_acknowledge.PartitionData(partition_index=partition[1], current_leader=leader)
    if error is not None:
        entry.error_code, entry.error_message = error.code, str(error)
    return entry


def _by_topic[PartitionT](
    partitions: Iterable[tuple[SessionPartition, PartitionT]],
) -> Iterator[tuple[UUID, tuple[PartitionT, ...]]]:
    topics: dict[UUID, list[PartitionT]] = {}
    for (topic_id, _), entry in partitions:
        topics.setdefault(topic_id, []).append(entry)
    return ((topic_id, tuple(entries)) for topic_id, entries in topics.items())
