"""Connects a partition worker to the app's consumer and handlers."""

from contextlib import AbstractAsyncContextManager, nullcontext

from ottla.app.batch_executor import BatchExecutor
from ottla.app.handlers.lease import LEASE
from ottla.app.ports import ClusterPort, ConsumerPort
from ottla.app.record_executor import RecordExecutor
from ottla.app.route import Route
from ottla.app.schedule_executor import ScheduleExecutor
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.retries import topic_names
from ottla.retries.dispatcher import Dispatcher
from ottla.retries.partition_worker import Executor


class SdkPartitionOwner:
    """Gives a partition worker its offsets and records through the SDK's consumer, and processes the records with
    handlers.
    """

    def __init__(
        self, group: str, topic_partition: TopicPartition, route: Route, member: ConsumerPort, cluster: ClusterPort
    ) -> None:
        self._group = group
        self._topic_partition = topic_partition
        self._route = route
        self._member = member
        self._cluster = cluster

    @property
    def member_id(self) -> str:
        """Return the consumer's member id."""
        return self._member.member_id

    def turn(self) -> AbstractAsyncContextManager[None]:
        """Return an empty context: the SDK does not limit how many partitions are claimed at once."""
        return nullcontext()

    async def start_position(self) -> tuple[tuple[int, str], bool]:
        """Return the committed offset with its metadata and True, or the start position for a new group and False."""
        committed = (await self._member.committed([self._topic_partition]))[self._topic_partition]
        if committed is None or committed.offset > await self._cluster.logs.end(*self._topic_partition):
            # The group is new, or the topic was recreated.
            return (await self._cluster.start_position(self._topic_partition), ""), False
        return (committed.offset, committed.metadata), True

    async def topic_id(self) -> str:
        """Return the topic's current id."""
        return await self._cluster.topic_id(self._topic_partition.topic)

    async def create_retry_log(self) -> None:
        """Create the topic's retry log unless it exists."""
        await self._cluster.make_topic(
            topic_names.retry_log(self._group, self._topic_partition.topic), self._topic_partition.topic
        )

    async def commit(self, position: tuple[int, str]) -> None:
        """Commit an offset with its metadata."""
        await self._member.commit({self._topic_partition: OffsetAndMetadata(*position)})

    def open(self, dispatcher: Dispatcher, offset: int) -> Executor:
        """Start fetching at this offset, and return the executor that calls the handlers."""
        handler, schedule = self._route.batch_handler, self._route.settings.schedule
        # The tasks of the executor, and threads that they start, inherit the context.
        token = LEASE.set(self._route.lease)
        executor: Executor
        if schedule is not None:
            executor = ScheduleExecutor(dispatcher, self._route, schedule, self._cluster)
        elif handler is not None:
            executor = BatchExecutor(dispatcher, self._route, handler)
        else:
            executor = RecordExecutor(dispatcher, self._route, self._route.settings.concurrency, self._route.limiter)
        LEASE.reset(token)
        self._member.seek(self._topic_partition, offset)
        self._member.resume(self._topic_partition)
        return executor

    def close(self) -> None:
        """Pause the partition."""
        self._member.pause(self._topic_partition)
