"""A Kafka consumer that fetches each partition separately, from its leader or from a follower (KIP-392)."""

import asyncio
from collections.abc import Collection, Iterator, Mapping

from ottla.chaos.clients.ports import FOLLOWER_RACK, POLL_S, ClientSetup, MemberPositions, as_text
from ottla.chaos.clients.simulated_kafka.members import SimClassicMember, SimConsumerMember, SimGroupMember
from ottla.chaos.clients.simulated_kafka.router import KafkaRouter
from ottla.chaos.history import Polled
from ottla.client.errors import ClientError
from ottla.client.kafka.errors import raise_for_code
from ottla.common.concurrency import wait_for_futures
from ottla.errors import ErrorCode
from ottla.records.batch import iter_headers
from ottla.records.record import Record, decode_batch
from ottla.records.stream import end_offset
from ottla.wire.messages import list_offsets
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData

FETCH_WAIT_MS = 2000
FETCH_BYTES = 1 << 20
READ_COMMITTED = 1
EARLIEST = -2
ABORT_MARKER_KEY = bytes(4)


class SimKafkaConsumer:
    """Implements OffsetConsumer and AssignmentOwner. Its polls also send the heartbeats."""

    def __init__(self, setup: ClientSetup, positions: MemberPositions) -> None:
        self._setup = setup
        self._positions = positions
        self._router = KafkaRouter(setup)
        self._member: SimGroupMember | None = None
        if setup.group:
            protocol = SimConsumerMember if setup.kind == "kafka-848" else SimClassicMember
            self._member = protocol(setup, self._router, self)
        self._next: dict[int, int] = {}
        self._read_replicas: dict[int, int] = {}
        self._fetches: dict[int, asyncio.Task[list[Polled] | ClientError]] = {}

    async def connect(self) -> None:
        if self._member is None:
            self.own_partitions(range(self._setup.partitions))

    async def disconnect(self) -> None:
        self.own_partitions(())
        try:
            if self._member is not None:
                await self._member.leave_group()
        finally:
            self._router.close()

    def own_partitions(self, partitions: Collection[int]) -> None:
        revoked = [partition for partition in self._fetches if partition not in partitions]
        self._positions.revoked(revoked)
        for partition in revoked:
            self._fetches.pop(partition).cancel()
            self._next.pop(partition, None)
        if added := [partition for partition in partitions if partition not in self._fetches]:
            self._positions.assigned(added)
        for partition in added:
            self._start_fetch(partition)

    async def commit_offsets(self, offsets: Mapping[int, int]) -> None:
        assert self._member is not None, "only members commit"
        await self._member.commit_offsets(offsets)

    async def poll_values(self) -> list[Polled]:
        if self._member is not None:
            await self._member.keep_membership()
        if not self._fetches:
            await asyncio.sleep(POLL_S)
            return []
        await wait_for_futures(self._fetches.values(), timeout_s=POLL_S, until_first=True)
        partition = next((partition for partition, fetch in self._fetches.items() if fetch.done()), None)
        if partition is None:
            return []
        result = self._fetches.pop(partition).result()
        self._start_fetch(partition)
        if isinstance(result, ClientError):
            raise result
        return result

    def _start_fetch(self, partition: int) -> None:
        # A consumer has no TaskGroup. `poll_values` takes the result, and `own_partitions` cancels the task.
        self._fetches[partition] = asyncio.create_task(self._fetch_or_fail(partition))  # noqa: TID251

    async def _fetch_or_fail(self, partition: int) -> list[Polled] | ClientError:
        try:
            if partition not in self._next:
                self._next[partition] = await self._router.committed_offset(partition) if self._member else 0
            with self._router.rerouting(partition):
                return await self._fetch_records(partition)
        except ClientError as error:
            self._read_replicas.pop(partition, None)
            return error

    async def _fetch_records(self, partition: int) -> list[Polled]:
        leader, epoch = await self._router.leader(partition)
        offset, node = self._next[partition], self._read_replicas.get(partition, leader)
        position = FetchPartition(
            partition=partition, current_leader_epoch=epoch, fetch_offset=offset, partition_max_bytes=FETCH_BYTES
        )
        request = FetchRequest(
            max_wait_ms=FETCH_WAIT_MS,
            min_bytes=1,
            isolation_level=READ_COMMITTED,
            topics=(FetchTopic(topic=self._setup.topic, partitions=(position,)),),
            rack_id=FOLLOWER_RACK if self._setup.kind == "kafka-follower" else "",
        )
        response = await self._router.call(node, request, FetchResponse, 12)
        raise_for_code(response.error_code, None, "Fetch")
        (fetched,) = response.responses[0].partitions
        if fetched.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and node == leader:
            # As with auto.offset.reset=earliest. The checkers report the jump.
            self._next[partition] = await self._earliest_offset(leader, partition)
        raise_for_code(fetched.error_code, None, "Fetch")
        if fetched.preferred_read_replica >= 0:
            self._read_replicas[partition] = fetched.preferred_read_replica
        records = [record for record in _committed_records(fetched) if record.offset >= offset]
        if fetched.records:
            self._next[partition] = end_offset(fetched.records)
        return [(partition, record.offset, as_text(record.value)) for record in records]

    async def _earliest_offset(self, leader: int, partition: int) -> int:
        position = list_offsets.ListOffsetsPartition(partition_index=partition, timestamp=EARLIEST)
        topic = list_offsets.ListOffsetsTopic(name=self._setup.topic, partitions=(position,))
        request = list_offsets.ListOffsetsRequest(replica_id=-1, isolation_level=READ_COMMITTED, topics=(topic,))
        response = await self._router.call(leader, request, list_offsets.ListOffsetsResponse, 6)
        (listed,) = response.topics[0].partitions
        raise_for_code(listed.error_code, None, "ListOffsets")
        return listed.offset


def _committed_records(fetched: PartitionData) -> Iterator[Record]:
    """Skip a producer's batches from the start of an aborted transaction to its marker, as Java's client does."""
    upcoming = sorted(fetched.aborted_transactions or (), key=lambda aborted: -aborted.first_offset)
    batches, aborted_producers = fetched.records or b"", set[int]()
    for position, header in iter_headers(batches):
        while upcoming and upcoming[-1].first_offset <= header.last_offset:
            aborted_producers.add(upcoming.pop().producer_id)
        if header.is_control:
            if any(marker.key == ABORT_MARKER_KEY for marker in decode_batch(batches, position)):
                aborted_producers.discard(header.producer_id)
        elif not (header.is_transactional and header.producer_id in aborted_producers):
            yield from decode_batch(batches, position)
