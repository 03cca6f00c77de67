"""Fetches records of a partition once, without a subscription."""

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, NoBrokerError
from ottla.client.offsets import ISOLATION_LEVELS, IsolationLevel
from ottla.client.records import TopicPartition
from ottla.client.retrying import retry_while_unavailable
from ottla.records.placeholders import decode_with_placeholders
from ottla.records.record import Record
from ottla.records.stream import end_offset
from ottla.v1 import log_pb2 as pb


async def fetch_once(view: ClusterView, topic_partition: TopicPartition, offset: int, max_bytes: int) -> list[Record]:
    """Return records from an offset on, up to `max_bytes` but at least one batch; none at the end. A batch that
    cannot be decoded yields its placeholder.

    Raises BrokerError, or NoBrokerError if the leader does not respond for some seconds.
    """
    while batches := (await fetch_batches(view, topic_partition, offset, max_bytes, "read_committed")).batches:
        decoded = decode_with_placeholders(batches, f"{topic_partition.topic}-{topic_partition.partition}")
        if records := [record for record in decoded if record.offset >= offset]:
            return records
        # Markers and aborted records are not the end of the log.
        offset = end_offset(batches)
    return []


async def fetch_batches(
    view: ClusterView,
    topic_partition: TopicPartition,
    offset: int,
    max_bytes: int,
    isolation_level: IsolationLevel,
    topic_id: str = "",
) -> pb.PartitionFetched:
    """Like `fetch_once`, but return the leader's answer without decoding its batches. With `topic_id`, a topic that was
    created again refuses the fetch.
    """
    partition = pb.FetchPartition(
        topic=topic_partition.topic,
        partition=topic_partition.partition,
        offset=offset,
        max_bytes=max_bytes,
        topic_id=topic_id,
    )
    request = pb.FetchRequest(
        partitions=[partition], max_bytes=max_bytes, isolation_level=ISOLATION_LEVELS[isolation_level]
    )
    return await retry_while_unavailable(view, [topic_partition.topic], lambda: _fetch(view, topic_partition, request))


async def _fetch(view: ClusterView, topic_partition: TopicPartition, request: pb.FetchRequest) -> pb.PartitionFetched:
    leader = view.leader(*topic_partition)
    if leader.node_id < 0:
        raise view.errors.get(topic_partition.topic) or NoBrokerError(
            f"{topic_partition.topic}-{topic_partition.partition} has no leader at the moment"
        )
    reply = await view.ask_log(lambda stub, timeout: stub.Fetch(request, timeout=timeout), node_id=leader.node_id)
    fetched = reply.partitions[0]
    if fetched.HasField("error"):
        raise BrokerError(fetched.error)
    return fetched
