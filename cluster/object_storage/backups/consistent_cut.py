"""Chooses the end of every partition for a restore point, so that a restore may repeat records but skips none.

A log that says "this is done" is cut before the logs that have the results: a consumer commits its offset after it has
written to a retry log, a retry is resolved after its delayed or other output, and a delayed record is deleted after its
delivery. Three kinds of logs have no place in this order, so their high watermarks are held meanwhile:

- `__transaction_state`. No transaction is decided, and the cut waits for the markers of the committed ones.
- Dead letters. Records move there from retry logs, and a redrive moves them back.
- `__consumer_offsets`. It also says where a group starts. A group that started during the cut would be new after a
  restore, and would start behind the records that were written for it meanwhile.
"""

import asyncio
from collections.abc import Container, Iterable
from enum import Enum, auto
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.cuts import HOLD_S
from ottla.cluster.object_storage.messages import BackupError, CollectCut, CutStep, EndCut, StoragePeers
from ottla.cluster.object_storage.stores import call_nodes
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.common.concurrency import cancelled_by_us
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration
from ottla.kraft.metadata.records import RemoveTopic
from ottla.kraft.metadata.remote_log import RemoteLog
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from ottla.kraft.metadata.topic_roles import TopicRole, role_of, rules_of

CALL_S = HOLD_S + 2


class Kind(Enum):
    """The kinds of topics."""

    TRANSACTIONS = auto()
    OFFSETS = auto()
    SHARE_STATES = auto()
    """They need no hold: a share group starts by a write to the offsets, and without a state it reads all records."""
    RETRY_LOGS = auto()
    DELAYS = auto()
    DEAD_LETTERS = auto()
    OTHER = auto()


STEPS: tuple[tuple[tuple[Kind, ...], tuple[Kind, ...]], ...] = (
    ((), ()),
    ((Kind.TRANSACTIONS,), ()),
    ((Kind.DEAD_LETTERS, Kind.OFFSETS), (Kind.OFFSETS, Kind.SHARE_STATES)),
    ((), (Kind.RETRY_LOGS,)),
    ((), (Kind.DELAYS,)),
    ((), (Kind.DEAD_LETTERS, Kind.OTHER)),
)
"""What each step holds, and what it notes. The first two wait for markers: the first finds a node or a transaction
that is stuck before anything is held."""
_KINDS = {
    TopicRole.TRANSACTIONS: Kind.TRANSACTIONS,
    TopicRole.OFFSETS: Kind.OFFSETS,
    TopicRole.SHARE_STATE: Kind.SHARE_STATES,
    TopicRole.RETRY_LOG: Kind.RETRY_LOGS,
    TopicRole.DELAYS: Kind.DELAYS,
    TopicRole.DEAD_LETTERS: Kind.DEAD_LETTERS,
}


class ConsistentCut:
    """One attempt of the active controller. It fails if a partition changes its leader before it is uploaded.

    With `may_be_partial`, a partition that cannot take part gets what it had uploaded before, and is listed in
    `incomplete`. So does one with new records whose leader is among the nodes `without_store`.
    """

    def __init__(
        self, node: StorageDependencies, peers: StoragePeers, without_store: Container[int], *, may_be_partial: bool
    ) -> None:
        self._without_store = without_store
        self.incomplete: set[tuple[str, int]] = set()
        self._may_be_partial = may_be_partial
        self._node = node
        self._peers = peers
        self._cut_id = node.random_name()
        self._brokers = [broker.node_id for broker in node.metadata.image.brokers.values() if not broker.fenced]
        self._registrations: dict[TopicIdPartition, PartitionRegistration] = {}
        self._missing: set[TopicIdPartition] = set()
        self._skipped: set[TopicIdPartition] = set()

    async def upload(self) -> MetadataImage:
        """Return the metadata of the cut once the store has all its records. Raises OttlaError."""
        restore = self._node.metadata.image.restore
        await self._check_partitions()
        try:
            first = await self._take_step(*STEPS[0], is_first=True)
            for held, noted in STEPS[1:]:
                image = await self._take_step(held, noted)
            # A new leader, or a new coordinator, would have ignored the steps.
            latest = await self._current_image()
            await self._check_leaders(self._registrations)
            for name in (TRANSACTIONS_TOPIC, OFFSETS_TOPIC):
                if latest.topic(name) and not first.topic(name):
                    raise BackupError(f"{name} has just been created")
            logs = await self._collect()
        finally:
            if not cancelled_by_us():
                end = EndCut(self._cut_id)
                await asyncio.gather(*(self._peers.call_or_none(node_id, end, CALL_S) for node_id in self._brokers))
        if store_url(image) != self._node.url or image.restore != restore:
            raise BackupError("the object store has just changed, or a restore has begun")
        async for topic_id, number in in_slices(sorted(self._skipped)):
            if (skipped := image.topic(topic_id)) is not None:
                self.incomplete.add((skipped.name, number))
                logs.setdefault(topic_id, {}).setdefault(number, first.remote_log(topic_id, number))
        delta = MetadataDelta(replace(image, remote_logs={key: logs[key] for key in logs if key in image.topics_by_id}))
        for topic_id, topic in image.topics_by_id.items():
            if not rules_of(topic.name).is_backed_up or self._node.metadata.image.topic(topic_id) is None:
                delta.replay(RemoveTopic(topic_id=topic_id))
        return delta.apply(image.offset, image.term)

    async def _check_partitions(self) -> None:
        """Fail before anything is held, if the attempt cannot succeed."""
        image = self._node.metadata.image
        if image.restore.key and not image.restore.is_complete:
            raise BackupError("a restore was interrupted: run it again")
        async for topic, number, registration in in_slices(image.partitions()):
            if registration.leader not in self._brokers and not self._may_be_partial:
                raise BackupError(f"{topic.name}-{number} has no leader: start one of its replicas")

    async def _current_image(self) -> MetadataImage:
        await self._node.driver.read()
        return self._node.metadata.image

    async def _take_step(
        self, held: tuple[Kind, ...], noted: tuple[Kind, ...], *, is_first: bool = False
    ) -> MetadataImage:
        """Let the leaders hold and note the high watermarks of some kinds of topics, and return the metadata used.

        A partition that is created after its step is empty in the restore point.
        """
        image = await self._current_image()
        steps = {
            node_id: CutStep(
                self._cut_id,
                hold=[],
                note=[],
                is_first=is_first,
                awaits_markers=not noted,
                may_be_partial=self._may_be_partial,
                has_store=node_id not in self._without_store,
            )
            for node_id in self._brokers
        }
        async for topic in in_slices(image.topics_by_id.values()):
            kind = _KINDS.get(role_of(topic.name), Kind.OTHER)
            if kind not in held and kind not in noted:
                continue
            for number, registration in topic.partitions.items():
                identity, step = TopicIdPartition(topic.topic_id, number), steps.get(registration.leader)
                if step is None and self._may_be_partial:
                    self._skipped.add(identity)
                    continue
                if step is None:
                    raise BackupError(f"{topic.name}-{number} has just changed its leader")
                self._registrations.setdefault(identity, registration)
                if kind in held:
                    step.hold.append((identity, registration.leader_epoch))
                if kind in noted:
                    step.note.append((identity, registration.leader_epoch))
                    self._missing.add(identity)
        needed = {node_id: step for node_id, step in steps.items() if is_first or step.hold or step.note}
        for reply in await call_nodes(self._peers, needed, CALL_S):
            self.incomplete.update(reply.incomplete)
        return image

    async def _check_leaders(self, identities: Iterable[TopicIdPartition]) -> None:
        image = self._node.metadata.image
        async for identity in in_slices(list(identities)):
            if (topic := image.topic(identity.topic_id)) is None:
                self._missing.discard(identity)
            elif topic.partitions[identity.partition].leader_epoch != self._registrations[identity].leader_epoch:
                raise BackupError(f"{topic.name}-{identity.partition} has just changed its leader")

    async def _collect(self) -> dict[UUID, dict[int, RemoteLog]]:
        logs: dict[UUID, dict[int, RemoteLog]] = {}
        # The first request also asks each node whether it has held its high watermarks until now.
        nodes = self._brokers
        while nodes:
            for reply in await call_nodes(self._peers, dict.fromkeys(nodes, CollectCut(self._cut_id)), CALL_S):
                for identity, log in reply.logs:
                    self._missing.discard(identity)
                    if log is None:
                        self._skipped.add(identity)
                    else:
                        logs.setdefault(identity.topic_id, {})[identity.partition] = log
            await self._check_leaders(self._missing)
            nodes = sorted({self._registrations[identity].leader for identity in self._missing})
        return logs
