"""A Kafka consumer that fetches each partition separately, from its leader or from a follower (KIP-392)."""

import asyncio
from collections.abc import Collection, Mapping

from ottla.chaos.clients.ports import FOLLOWER_RACK, POLL_S, ClientSetup, MemberPositions, as_text
from ottla.chaos.clients.simulated_kafka.members import SimClassicMember, SimConsumerMember, SimGroupMember
from ottla.chaos.clients.simulated_kafka.router import TIMEOUT_S, KafkaRouter
from ottla.chaos.history import Polled
from ottla.client.errors import ClientError
from ottla.errors import ErrorCode
from ottla.lab.outside.brokers import check
from ottla.records.stream import decode_batches
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic

FETCH_WAIT_MS = 2000
FETCH_BYTES = 1 << 20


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
            self._router.pool.disconnect()

    def own_partitions(self, partitions: Collection[int]) -> None:
        revoked = [each for each in self._fetches if each not in partitions]
        self._positions.revoked(revoked)
        for each in revoked:
            self._fetches.pop(each).cancel()
            self._next.pop(each, None)
        if added := [each for each in partitions if each not in self._fetches]:
            self._positions.assigned(added)
        for each in added:
            self._start_fetch(each)

    async def commit_offsets(self, offsets: Mapping[int, int]) -> None:
        assert self._member is not None, "only members commit"
        await self._member.commit_offsets(offsets)

    async def poll_values(self) -> list[Polled]:
        if self._member is not None:
            await self._member.keep_membership()
        if not self._fetches:
            await asyncio.sleep(POLL_S)
            return []
        await asyncio.wait(self._fetches.values(), timeout=POLL_S, return_when=asyncio.FIRST_COMPLETED)
        partition = next((each for each, fetch in self._fetches.items() if fetch.done()), None)
        if partition is None:
            return []
        result = self._fetches.pop(partition).result()
        self._start_fetch(partition)
        if isinstance(result, ClientError):
            raise result
        return result

    def _start_fetch(self, partition: int) -> None:
        self._fetches[partition] = asyncio.get_running_loop().create_task(self._fetch_or_fail(partition))

    async def _fetch_or_fail(self, partition: int) -> list[Polled] | ClientError:
        try:
            if partition not in self._next:
                self._next[partition] = await self._member.committed_offset(partition) if self._member else 0
            with self._router.rerouting(partition):
                return await self._fetch_records(partition)
        except ClientError as error:
            self._read_replicas.pop(partition, None)
            return error

    async def _fetch_records(self, partition: int) -> list[Polled]:
        leader, epoch = await self._router.leader(partition)
        offset, node = self._next[partition], self._read_replicas.get(partition, leader)
        wanted = FetchPartition(
            partition=partition, current_leader_epoch=epoch, fetch_offset=offset, partition_max_bytes=FETCH_BYTES
        )
        request = FetchRequest(
            max_wait_ms=FETCH_WAIT_MS,
            min_bytes=1,
            topics=(FetchTopic(topic=self._setup.topic, partitions=(wanted,)),),
            rack_id=FOLLOWER_RACK if self._setup.kind == "kafka-follower" else "",
        )
        response = await self._router.pool.call(node, request, FetchResponse, 12, TIMEOUT_S)
        check(response.error_code, None, "Fetch")
        (found,) = response.responses[0].partitions
        if found.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and node == leader:
            # As with auto.offset.reset=earliest. The checkers report the jump.
            self._next[partition] = max(0, found.log_start_offset)
        check(found.error_code, None, "Fetch")
        if found.preferred_read_replica >= 0:
            self._read_replicas[partition] = found.preferred_read_replica
        records = [each for each in decode_batches(found.records or b"") if each.offset >= offset]
        if records:
            self._next[partition] = records[-1].offset + 1
        return [(partition, each.offset, as_text(each.value)) for each in records]
