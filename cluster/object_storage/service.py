"""The entry to object storage for the rest of a node. It starts the runtime when that is first needed."""

import asyncio
from collections.abc import Iterator
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.failover.controller_locator import ControllerLocator
from ottla.cluster.object_storage import messages as m
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.messages import LISTING_AGE_MAX_MS, NAMED_MAX
from ottla.cluster.object_storage.unexpected_errors import UnexpectedErrors
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.security.audit.events import AuditEvent
from ottla.common.callbacks import Callbacks
from ottla.common.health_rules import is_backup_overdue
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.effective_config import config_layers, topic_value
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import LastRestorePoint
from ottla.kraft.metadata.remote_config import TIERED_KEY
from ottla.kraft.metadata.remote_log import Loss, LossState, RemoteState
from ottla.kraft.metadata.requests import AlterRemoteLogs, LossAcceptance

if TYPE_CHECKING:
    from ottla.cluster.object_storage.runtime import StorageRuntime

ACCEPT_S = 10.0


class PartitionLoss(NamedTuple):
    """Lost records of a partition."""

    topic: str
    identity: TopicIdPartition
    loss: Loss | None
    """None while its leader cannot find out what the store has."""

    @property
    def needs_operator(self) -> bool:
        """Whether it can be accepted."""
        return self.loss is None or self.loss.state is LossState.CONFIRMED

    def __str__(self) -> str:
        name, loss = f"{self.topic}-{self.identity.partition}", self.loss
        if loss is None:
            return (
                f"{name} does not serve until its leader has searched the object store for records that lost metadata "
                "had listed: make the store reachable, or go on without them with `ottla backup accept-loss`"
            )
        remedy = "mount the store or put the objects back, or else run `ottla backup accept-loss`"
        next_step = f"no disk has them: {remedy}" if self.needs_operator else "its leader checks and repairs them"
        offsets = f"the offsets {loss.start_offset} to {loss.end_offset - 1} of {name}"
        return f"{offsets} are lost in the object store ({loss.reason}); {next_step}"


class BackupStatus(NamedTuple):
    """What the metadata says about the cluster's backup and about restores."""

    url: str
    interval_ms: int
    restore_point_ms: int
    """The time of the newest restore point in the store, or 0."""
    listed_ms: int
    """When the last listing of the store began, or 0."""
    remote_bytes: int
    sources: list[str]
    """The stores of other objects that partitions or this restore point still need."""
    source_bytes: int
    """What is left to copy or download from the sources."""
    downloading_partitions: int
    download_bytes: int
    """The whole size of these partitions."""
    losses: list[PartitionLoss]
    problems: list[str]
    """What is known against a complete restore, other than the losses."""


class RestorePointAge(NamedTuple):
    """Says whether the backup is on schedule. All fields are 0 without a store."""

    age_ms: int = 0
    """The age of the newest complete restore point if one `exists`, else how long this node has waited for it."""
    interval_ms: int = 0
    exists: bool = False

    @property
    def is_overdue(self) -> bool:
        """Whether the restore point is too old."""
        return is_backup_overdue(self.age_ms / 1000, self.interval_ms / 1000)


class ObjectStorageService:
    """Answers requests about backups. The listeners have authorized them."""

    def __init__(self, dependencies: StorageDependencies, rpc: PeerRpc, controller: ControllerLocator) -> None:
        self._node = dependencies
        self._peers = rpc.register(m.OBJECT_STORAGE, self, controller)
        self._needed = asyncio.Event()
        self.unexpected_errors = UnexpectedErrors()
        self._without_point_since_ms: int | None = None
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()

    @cached_property
    def runtime(self) -> StorageRuntime:
        """Everything that talks to object stores."""
        from ottla.cluster.object_storage.runtime import StorageRuntime

        self._needed.set()
        return StorageRuntime(self._node, self._peers, self.unexpected_errors)

    async def run_when_needed(self) -> None:
        """Run until cancelled."""
        await self._needed.wait()
        await self.runtime.run_object_storage()

    def roles_changed(self, image: MetadataImage) -> None:
        """Start the runtime if the cluster has or had an object store, and note when it lacks a restore point."""
        if image.remote_logs or self._node.url:
            self._needed.set()
        if self._node.url in ("", image.last_restore_point.url):
            self._without_point_since_ms = None
        elif self._without_point_since_ms is None:
            self._without_point_since_ms = self._node.clock.wall_ms()

    def restore_point_age(self) -> RestorePointAge:
        """Return how old the backup is."""
        node, last, now_ms = self._node, self._node.metadata.image.last_restore_point, self._node.clock.wall_ms()
        if not node.url:
            return RestorePointAge()
        since_ms = last.complete_ms if last.url == node.url else self._without_point_since_ms or now_ms
        return RestorePointAge(max(now_ms - since_ms, 0), node.setting("backup.interval.ms"), last.url == node.url)

    async def handle_rpc(self, request: m.StorageRequest) -> m.StorageReply:
        """Answer a node."""
        with self.unexpected_errors.as_job_failure():
            return await self.runtime.handle_rpc(request)

    async def check_store(self, url: str) -> None:
        """Raise OttlaError unless all live nodes can use a store and see the same one."""
        await self.runtime.store_check.check_new_store(url)

    async def create_restore_point(self, timeout_s: float) -> m.StorageReply:
        """Write a restore point now. Raises OttlaError."""
        self._node.require_url()
        return await self._peers.call_target(m.CreateRestorePoint(), timeout_s, timeout_s)

    async def restore(self, request: m.Restore, timeout_s: float) -> m.StorageReply:
        """Restore the metadata; the leaders then get the records. A repeated request continues. Raises OttlaError."""
        return await self._peers.call_target_once(request, timeout_s)

    async def status(self) -> BackupStatus:
        """Return the state of the backup, without a request to any store or node."""
        node, image = self._node, self._node.metadata.image
        last = image.last_restore_point
        time_ms, sources = (last.time_ms, set(last.sources)) if last.url == node.url else (0, set())
        remote_bytes = source_bytes = downloading = download_bytes = 0
        losses: list[PartitionLoss] = []
        torn: list[str] = []
        logs = ((topic_id, *entry) for topic_id, logs in image.remote_logs.items() for entry in logs.items())
        async for topic_id, number, log in in_slices(logs):
            downloading += log.is_downloading
            download_bytes += log.size_bytes if log.is_downloading else 0
            name, identity = image.topics_by_id[topic_id].name, TopicIdPartition(topic_id, number)
            losses += (PartitionLoss(name, identity, loss) for loss in log.losses)
            torn += (f"offset {offset} of {name}-{number}" for offset in log.torn_offsets[: NAMED_MAX + 1 - len(torn)])
            if log.state is RemoteState.SEARCHING:
                losses.append(PartitionLoss(name, identity, None))
            for chain in log.chains:
                if node.owns(chain):
                    remote_bytes += chain.size_bytes
                else:
                    sources.add(chain.url)
                    source_bytes += chain.size_bytes
        interval_ms = node.setting("backup.interval.ms")
        problems = []
        if torn:
            problems.append(
                f"the transactions that begin at {', '.join(torn[:NAMED_MAX])}{' and more' * (len(torn) > NAMED_MAX)} "
                "may be torn: the logs and the store have lost their markers; `ottla transactions find-hanging` shows "
                "those that you must end"
            )
        if time_ms:
            problems += _problems_of(last, node.clock.wall_ms(), has_losses=bool(losses))
        return BackupStatus(
            url=node.url,
            interval_ms=interval_ms,
            restore_point_ms=time_ms,
            listed_ms=last.listed_ms if time_ms else 0,
            remote_bytes=remote_bytes,
            sources=sorted(sources),
            source_bytes=source_bytes,
            downloading_partitions=downloading,
            download_bytes=download_bytes,
            losses=losses,
            problems=problems,
        )

    async def store_only_topics(self) -> list[str]:
        """Return the topics that are not tiered, but have records whose only copy is in an object store."""
        image, names = self._node.metadata.image, set[str]()
        logs = ((topic_id, log) for topic_id, logs in image.remote_logs.items() for log in logs.values())
        async for topic_id, log in in_slices(logs):
            if log.has_only_copy:
                names.add(image.topics_by_id[topic_id].name)
        return [
            name
            async for name in in_slices(sorted(names))
            if not topic_value(config_layers(image, topic=name, static=self._node.config.static), TIERED_KEY)
        ]

    async def downloaded_bytes(self) -> int:
        """Return how much of `BackupStatus.download_bytes` the leaders have, as far as they answer."""
        replies = await self._ask_live_nodes(m.DescribeDownloads())
        return sum(reply.downloaded_bytes for reply in replies.values() if reply is not None)

    async def _ask_live_nodes(self, request: m.StorageRequest) -> dict[int, m.StorageReply | None]:
        live = [node_id for node_id, broker in sorted(self._node.metadata.image.brokers.items()) if not broker.fenced]
        replies = await asyncio.gather(*(self._peers.call_or_none(node_id, request, ATTEMPT_S) for node_id in live))
        return dict(zip(live, replies, strict=True))

    async def accept_loss(self, identity: TopicIdPartition, offsets: range | None) -> PartitionLoss:
        """Give up exactly the offsets of a confirmed loss, or with None a search. Raises OttlaError."""

        async def matching() -> PartitionLoss | None:
            losses = (
                loss for loss in (await self.status()).losses if loss.identity == identity and loss.needs_operator
            )
            return next((loss for loss in losses if offsets == (loss.loss and loss.loss.offsets)), None)

        if (loss := await matching()) is not None:
            change = LossAcceptance(*identity, None if offsets is None else (offsets.start, offsets.stop))
            await self._node.controller_client.call(AlterRemoteLogs(changes=(change,)), ACCEPT_S)
            if await matching() is None:
                get_logger("object_storage").warning("an operator has accepted a loss", loss=str(loss))
                return loss
        raise InvalidRequestError("the partition has no such loss now: run `ottla backup accept-loss` again")

    async def problems(self) -> list[str]:
        """Return what fails on the live nodes, a few sentences for each. They may name topics."""
        if not self._needed.is_set():
            return []
        problems: list[str] = []
        for node_id, reply in (await self._ask_live_nodes(m.DescribeProblems())).items():
            problems += (f"node {node_id}: {note}" for note in (["no answer"] if reply is None else reply.notes))
            problems += reply.about_others if reply else ()
        return problems

    def obstacle(self, partition: Partition) -> str:
        """Return why a partition that this node leads does not upload or free its disk, or ""."""
        return self.runtime.leaders.obstacle(partition) if self._needed.is_set() else ""

    @property
    def failed_requests(self) -> int:
        """How many uploads, downloads and checks of this node have failed in an object store."""
        return self.runtime.stores.failed_requests if self._needed.is_set() else 0


def _problems_of(last: LastRestorePoint, now_ms: int, *, has_losses: bool) -> Iterator[str]:
    """Yield what is known against the newest restore point, and what is not known about it."""
    if last.incomplete:
        yield f"the newest restore point is partial; missing or older in it: {last.incomplete}"
    if last.is_damaged and not has_losses:
        yield "the newest restore point is lost, or may need an object that was; the next one replaces it"
    if not last.is_damaged and not last.is_listed(now_ms, LISTING_AGE_MAX_MS):
        yield (
            "objects may be missing: the store has not been listed in the last hour, or since the last sign of a "
            "loss; wait for the listing"
        )
    if last.sources:
        yield (
            f"the newest restore point needs objects in {', '.join(last.sources)} that no listing checks; wait until "
            "the leaders have copied them"
        )
