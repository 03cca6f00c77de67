"""The partitions that the group has assigned to one consumer of this node."""

import asyncio
import logging
from collections.abc import Iterable, Sequence
from functools import partial
from uuid import UUID

from ottla.cluster.groups.controls import purge_mark
from ottla.cluster.groups.topics import compiled
from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies, NodeDueClock
from ottla.cluster.messaging.consumers.group_topics import GroupDeadLetterTopic
from ottla.cluster.messaging.consumers.member_protocol import MemberPartition
from ottla.cluster.messaging.consumers.node_logs import NodeLogs
from ottla.cluster.messaging.consumers.offset_committer import OffsetCommitter
from ottla.cluster.messaging.consumers.outstanding_records import OutstandingRecords
from ottla.cluster.messaging.consumers.partition_owner import NodePartitionOwner
from ottla.cluster.messaging.log_access.batch_read import find_start
from ottla.cluster.messaging.log_access.lost_records import LostRecords
from ottla.common.concurrency import wait_for_futures
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.retries.core.control import PartitionControl
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.outage import LASTING
from ottla.retries.partition_worker import PartitionWorker

REVOKED_MAX_WAIT_S = 30.0
"""How long a client may take to acknowledge its records of a partition that the group assigns to another consumer."""
RETRY_S = 1.0
REFUSALS = LASTING | {ErrorCode.INVALID_CONFIG, ErrorCode.INVALID_REPLICATION_FACTOR, ErrorCode.POLICY_VIOLATION}
"""The errors with which a partition cannot be read until an operator acts."""


class AssignedPartitions:
    """Runs a worker for each partition that the group assigns to the consumer."""

    def __init__(
        self,
        node: ConsumerDependencies,
        options: ConsumerOptions,
        rights: ConsumerRights,
        member_id: str,
        commits: OffsetCommitter,
        records: OutstandingRecords,
        consumer_changed: asyncio.Event,
    ) -> None:
        self._node = node
        self._options = options
        self._rights = rights
        self._member_id = member_id
        self._commits = commits
        self._records = records
        self._consumer_changed = consumer_changed
        self._settings = options.dispatch_settings()._replace(
            cache_budget=records.memory, find_start=partial(find_start, node)
        )
        self._clock = NodeDueClock(node.clock)
        self._workers: dict[MemberPartition, PartitionWorker] = {}
        """Each partition from its assignment until it is released. `_worker_tasks` has the same keys."""
        self._worker_tasks: dict[MemberPartition, asyncio.Task[None]] = {}
        self.workers = self._workers.values()
        self._stopping: set[MemberPartition] = set()
        """Those of `_workers` that a call of `stop_reading` is releasing."""
        self._refusals: dict[PartitionWorker, Refusal] = {}
        """The workers whose latest error is one of REFUSALS."""
        self.lost = LostRecords(node.metadata_view, consumer_changed)
        # `open` sets these three.
        self._tasks: asyncio.TaskGroup
        self._logs: NodeLogs
        self._dead_letters: GroupDeadLetterTopic
        self.latest = options.latest
        """`ConsumerOptions.latest` for the partitions that are assigned from now on."""
        self.changes = 0
        """Counts the changes of the assignment."""

    def open(self, tasks: asyncio.TaskGroup) -> None:
        """Run the workers in these tasks."""
        self._tasks = tasks
        self._logs = NodeLogs(self._node, self.lost)
        self._dead_letters = GroupDeadLetterTopic(
            self._logs, self._options.subscription.group, self._node.side_topics, self._records.memory
        )

    def cancel_workers(self) -> None:
        """Cancel the workers."""
        for task in self._worker_tasks.values():
            task.cancel()
        self._logs.stop_senders()
        self._dead_letters.clear_cache()

    def __bool__(self) -> bool:
        """Return whether the consumer has any partitions."""
        return bool(self._workers)

    @property
    def names(self) -> Sequence[tuple[str, int]]:
        """Return the topic and number of each partition."""
        return sorted((worker.source.topic, worker.source.partition) for worker in self.workers)

    @property
    def are_settled(self) -> bool:
        """Return whether no record is being processed and all offsets are committed."""
        return not any(each.busy or each.position() or self._commits.has_acks(each.dispatcher) for each in self.workers)

    @property
    def have_start_positions(self) -> bool:
        """Return whether the group gets every record that is published to these partitions from now on."""
        return all(worker.has_start_position for worker in self.workers)

    @property
    def claimed(self) -> int:
        """Return the number of partitions that their workers have claimed."""
        return sum(worker.is_ready for worker in self.workers)

    def refusal(self) -> OttlaError | None:
        """Return an error for the client if a partition cannot be read, and waiting does not help."""
        errors = (refusal.to_error() for worker, refusal in self._refusals.items() if not worker.is_ready)
        return next(errors, None) or self.lost.error()

    def follow_purges(self) -> None:
        """Pass the marks of the newest metadata on to the partitions."""
        have_changed = [self._follow_purge(worker) for worker in self.workers]
        if any(have_changed):
            self._records.return_unsent()

    def _follow_purge(self, worker: PartitionWorker) -> bool:
        # A pause is not passed on: records that the engine has released would still reach the client.
        return worker.control(PartitionControl(purge=purge_mark(self._node.metadata_view.image, *worker.source)))

    # Called by the group member.

    def membership_confirmed(self) -> None:
        """Resume deliveries, because the coordinator has confirmed that the partitions were not reassigned."""
        self._consumer_changed.set()

    def start_reading(self, partitions: Iterable[MemberPartition]) -> None:
        """Start a worker for each newly assigned partition, unless the client lacks the rights for its topic."""
        for partition in partitions:
            source = SourcePartition(
                self._options.subscription.group, self._topic(partition.topic_id), partition.partition
            )
            if self._node.authorizer.enabled and not self._may_read(source.topic):
                continue
            self._commits.topic_ids[source.topic] = partition.topic_id
            owner = NodePartitionOwner(
                source,
                partition.topic_id,
                self._member_id,
                self._records,
                self._commits,
                self._logs,
                self._node,
                latest=self.latest,
            )
            worker = PartitionWorker(source, self._settings, owner, self._logs, self._dead_letters, self._clock)
            self._follow_purge(worker)
            self._workers[partition] = worker
            self._worker_tasks[partition] = self._tasks.create_task(self._run(worker))
        self._changed()

    def _may_read(self, topic: str) -> bool:
        """Return whether the client has subscribed to a topic and has the rights for it.

        The assignment proves neither: any client with READ for the group can send a heartbeat in this member's name,
        and the member for Pull has the broker's rights.
        """
        subscription = self._options.subscription
        is_subscribed = (
            bool(compiled(subscription.pattern).fullmatch(topic))
            if subscription.pattern
            else topic in subscription.topics
        )
        return is_subscribed and self._rights.may_consume(topic)

    def _topic(self, topic_id: UUID) -> str:
        topic = self._node.metadata_view.image.topics_by_id.get(topic_id)
        return topic.name if topic is not None else ""

    async def _run(self, worker: PartitionWorker) -> None:
        """Run a worker. If its retry log cannot be created, try again, so that other partitions are not affected."""
        while True:
            try:
                await self._node.side_topics.create_retry_log(worker.source.group, worker.source.topic)
                break
            except OttlaError as error:
                self._node.limited_log.write(
                    logging.WARNING, "a partition cannot be read yet", partition=str(worker.source), reason=str(error)
                )
                self._note_error(worker, error)
                await asyncio.sleep(RETRY_S)
        self._refusals.pop(worker, None)
        with self._records.memory.assignment(worker.source):
            await worker.run(partial(self._on_failure, worker))

    def _on_failure(self, worker: PartitionWorker, error: BaseException) -> None:
        self._records.memory.end_loading(worker.source)
        self._note_error(worker, error)

    def _note_error(self, worker: PartitionWorker, error: BaseException) -> None:
        self._refusals.pop(worker, None)
        if isinstance(error, OttlaError) and error.code in REFUSALS:
            message = f"group {worker.source.group} cannot read {worker.source}: {error}"
            self._refusals[worker] = Refusal(int(error.code), message)
            self._consumer_changed.set()

    async def stop_reading(
        self, partitions: Iterable[MemberPartition] | None = None, max_wait_s: float = REVOKED_MAX_WAIT_S
    ) -> None:
        """Release partitions, None for all. The client has `max_wait_s` to acknowledge the records that it has."""
        requested = tuple(self._workers) if partitions is None else partitions
        stopping = [
            partition for partition in requested if partition in self._workers and partition not in self._stopping
        ]
        self._stopping.update(stopping)
        try:
            await asyncio.gather(*(self._stop_reading(partition, max_wait_s) for partition in stopping))
        finally:
            self._stopping.difference_update(stopping)
        self._changed()

    async def lose(self, partitions: Iterable[MemberPartition]) -> None:
        """Drop partitions that other consumers already own."""
        await self.stop_reading(partitions, 0)

    async def _stop_reading(self, partition: MemberPartition, max_wait_s: float) -> None:
        worker, task = self._workers[partition], self._worker_tasks[partition]
        # No acknowledgement counts for a deleted topic, and a new one with its name waits for this.
        committed = await worker.leave(max_wait_s if self._topic(partition.topic_id) else 0)
        task.cancel()
        await wait_for_futures((task,))
        del self._workers[partition], self._worker_tasks[partition]
        self._refusals.pop(worker, None)
        self._records.close_partition((worker.source.topic, worker.source.partition), committed=committed)

    def _changed(self) -> None:
        self.changes += 1
        self._consumer_changed.set()
