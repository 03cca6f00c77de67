"""The open transactions of the partitions that this broker leads: which hold up a group, and which hang (KIP-664).

A coordinator stores a partition before its first batch is appended, and until its marker is committed. So a transaction
hangs if no coordinator has its partition, and the partition shows it unchanged before and after all were asked.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import batched
from typing import NamedTuple

from msgspec import Struct

from ottla.cluster.coordination.errors import CoordinatorError, CoordinatorNotAvailableError
from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
from ottla.cluster.replication.next_record import find_next_record
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import TOPIC, TRANSACTIONAL_ID
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.transactions.coordinators import TransactionCoordinators
from ottla.cluster.transactions.markers import MarkerWriter
from ottla.common.clock import Clock
from ottla.errors import OttlaError
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.producers.errors import InvalidTransactionStateError

LOOKUPS_MAX = 2000
"""The transactions in one request to the coordinators."""


class PartitionProducer(NamedTuple):
    """A producer in one partition."""

    topic: str
    partition: int
    producer_id: int


class OpenTransaction(NamedTuple):
    """An open transaction in one partition."""

    key: PartitionProducer
    producer_epoch: int
    first_offset: int
    last_offset: int
    """Any append of its producer changes this offset."""
    leader_epoch: int
    age_ms: int
    """The time since its start if its coordinator has answered, otherwise since its last batch."""
    transactional_id: str = ""
    """Empty if the id is unknown, or denied to the caller."""
    is_hanging: bool = False
    shows_producer: bool = True
    """Whether the caller may know the producer id."""


class FindTransactionalIds(Struct, frozen=True):
    """Ask a node's coordinators which of their open transactions include these producers' partitions."""

    producers: Sequence[PartitionProducer]


class TransactionalIdsFound(Struct, frozen=True):
    """A node's answer to `FindTransactionalIds`."""

    searched: list[int]
    """The partitions of `__transaction_state` that it has searched."""
    ids: list[tuple[PartitionProducer, str, int]]
    """The transactional id of each producer, with the age of its transaction in milliseconds."""


FIND_IDS: RpcMethod[FindTransactionalIds, TransactionalIdsFound] = RpcMethod(
    "FindTransactionalIds", FindTransactionalIds, TransactionalIdsFound, TrafficClass.CLIENTS
)


class OpenTransactionService:
    """Compares partitions with the coordinators of all nodes. The listener has authorized the requests."""

    def __init__(
        self,
        partitions: ServedPartitions,
        coordinators: TransactionCoordinators,
        groups: Coordinators,
        markers: MarkerWriter,
        metadata_view: MetadataView,
        rpc: PeerRpc,
        clock: Clock,
        authorizer: Authorizer,
    ) -> None:
        self._node_id = rpc.node_id
        self._partitions = partitions
        self._coordinators = coordinators
        self._groups = groups
        self._markers = markers
        self._metadata_view = metadata_view
        self._clock = clock
        self._authorizer = authorizer
        self._nodes = rpc.register(FIND_IDS, self)

    async def find_hanging(self, caller: Caller) -> list[OpenTransaction]:
        """Return the hanging transactions. Raises a retriable OttlaError if any transaction cannot be judged."""
        transactions = []
        async for topic, index, registration in in_slices(self._metadata_view.image.partitions()):
            if registration.leader == self._node_id:
                partition = self._led(topic.name, index)
                producer_ids = in_slices(list(partition.log.open_transactions))
                transactions += [self._observe(partition, producer_id) async for producer_id in producer_ids]
        identified = await self._identify(caller, transactions, needs_all=True)
        return [transaction for transaction in identified.values() if transaction.is_hanging]

    async def abort_if_hanging(self, caller: Caller, topic: str, index: int, first_offset: int) -> None:
        """Write an abort marker. Raises InvalidTransactionStateError unless the transaction at this offset hangs."""
        partition = self._led(topic, index)
        producer_ids = {offset: producer_id for producer_id, offset in partition.log.open_transactions.items()}
        transaction = self._observe(partition, producer_ids.get(first_offset, -1))
        if transaction is None:
            raise InvalidTransactionStateError(
                f"no open transaction begins at offset {first_offset} of {partition.name}: "
                "`ottla transactions find-hanging` shows the offsets"
            )
        transaction = (await self._identify(caller, [transaction], needs_all=True))[transaction.key]
        # There is no await between this check and the append.
        if not (transaction.is_hanging and self._is_unchanged(transaction)):
            raise InvalidTransactionStateError(
                f"the transaction at offset {first_offset} of {partition.name} does not hang, and must end in all its "
                f"partitions together: abort it by its transactional id {transaction.transactional_id}".rstrip()
            )
        producer = ProducerIdAndEpoch(transaction.key.producer_id, transaction.producer_epoch)
        await self._markers.abort_hanging(caller, topic, index, producer)

    async def describe_positions(
        self, caller: Caller, group_id: str, offsets: dict[tuple[str, int], int]
    ) -> dict[tuple[str, int], tuple[int, OpenTransaction | None]]:
        """Return the offset of the next record (or -1) and the transaction that a group waits for, by partition.

        A leader knows the transaction at the next record, the group's coordinator the one with its pending offset.
        Partitions for which this node is neither are left out.
        """
        positions: dict[tuple[str, int], tuple[int, OpenTransaction | None]] = {}
        with suppress(CoordinatorError):
            shard = self._groups.shard(group_id)
            async for topic_partition, producer_id in in_slices(
                shard.require_loaded().offsets.pending_producers(group_id)
            ):
                if topic_partition in offsets:
                    positions[topic_partition] = -1, self._observe(shard.partition, producer_id)
        async for name, offset in in_slices(offsets.items()):
            with suppress(OttlaError):
                partition = self._led(*name)
                record = await find_next_record(partition, offset)
                _, transaction = positions.get(name, (-1, None))
                if record.is_open:
                    transaction = self._observe(partition, next(iter(partition.log.open_transactions), -1))
                positions[name] = record.offset, transaction
        identified = await self._identify(caller, [transaction for _, transaction in positions.values()])
        return {
            name: (offset, None if transaction is None else identified[transaction.key])
            for name, (offset, transaction) in positions.items()
        }

    def _led(self, topic: str, index: int) -> Partition:
        partition = self._partitions.serve(topic, index)
        partition.require_leader()
        return partition

    def _observe(self, partition: Partition, producer_id: int) -> OpenTransaction | None:
        entry, first_offset = partition.log.producer(producer_id), partition.log.open_transactions.get(producer_id)
        if entry is None or first_offset is None:
            return None
        key = PartitionProducer(partition.topic, partition.identity.partition, producer_id)
        age_ms = max(self._clock.wall_ms() - entry.last_append_ms, 0)
        return OpenTransaction(key, entry.epoch, first_offset, entry.last_offset, partition.leader_epoch, age_ms)

    def _is_unchanged(self, before: OpenTransaction) -> bool:
        topic, index, producer_id = before.key
        current = self._observe(self._led(topic, index), producer_id)
        return current is not None and (current.leader_epoch, current.last_offset) == (
            before.leader_epoch,
            before.last_offset,
        )

    async def _identify(
        self, caller: Caller, observed: Sequence[OpenTransaction | None], *, needs_all: bool = False
    ) -> dict[PartitionProducer, OpenTransaction]:
        """Add what the coordinators know. With `needs_all`, raise an error if a silent one may know more."""
        transactions = {transaction.key: transaction for transaction in observed if transaction is not None}
        keys, allows = list(transactions), self._authorizer.allows
        for part in batched(keys, LOOKUPS_MAX, strict=False):
            ids, error = await self._find_ids(part)
            async for key in in_slices(part):
                name, age_ms = ids.get(key, ("", transactions[key].age_ms))
                if needs_all and not name and error is not None:
                    raise error
                shows_id = bool(name) and allows(caller, "DescribeTransactions", TRANSACTIONAL_ID, name)
                transactions[key] = transactions[key]._replace(
                    age_ms=age_ms,
                    transactional_id=name if shows_id else "",
                    is_hanging=not name and error is None and self._is_unchanged(transactions[key]),
                    shows_producer=shows_id or allows(caller, "DescribeProducers", TOPIC, key.topic),
                )
        return transactions

    async def _find_ids(
        self, producers: Sequence[PartitionProducer]
    ) -> tuple[dict[PartitionProducer, tuple[str, int]], OttlaError | None]:
        """Return the ids with their ages, and why some may be missing."""
        if not await self._metadata_view.catch_up():
            return {}, NotCaughtUpError("no controller confirms which transaction coordinators exist: try again")
        topic, request = self._metadata_view.image.topic(TRANSACTIONS_TOPIC), FindTransactionalIds(producers)
        partitions = topic.partitions if topic else {}
        leaders = sorted({registration.leader for registration in partitions.values()})
        replies = await asyncio.gather(*(self._nodes.call_or_none(leader, request, ATTEMPT_S) for leader in leaders))
        ids = {key: (name, age_ms) for reply in replies if reply for key, name, age_ms in reply.ids}
        if missing := set(partitions).difference(*(reply.searched for reply in replies if reply)):
            return ids, CoordinatorNotAvailableError(
                f"the coordinator of {TRANSACTIONS_TOPIC}-{min(missing)} is down or loading, so it is unknown whether "
                "a transaction hangs: try again when it serves"
            )
        return ids, None

    async def handle_rpc(self, request: FindTransactionalIds) -> TransactionalIdsFound:
        """Search the loaded coordinators of this node, regardless of ACLs."""
        reply, producers = TransactionalIdsFound([], []), set(request.producers)
        producer_ids = {key.producer_id for key in producers}
        for shard in self._coordinators.runtime.served():
            with suppress(CoordinatorError):
                async for name, metadata in in_slices(shard.require_loaded().open.copy().items()):
                    producer_id, age_ms = metadata.producer.producer_id, metadata.age_ms(self._clock.wall_ms())
                    if producer_id not in producer_ids:
                        continue
                    async for partition in in_slices(metadata.partitions):
                        if (key := PartitionProducer(*partition, producer_id)) in producers:
                            reply.ids.append((key, name, age_ms))
                reply.searched.append(shard.partition.identity.partition)
        return reply
