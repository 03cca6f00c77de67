"""Runs a member of a consumer group."""

import asyncio
import logging
from collections.abc import Iterable, Mapping, Sequence

from ottla.app.call_limits import Limiters
from ottla.app.commit_schedule import CommitSchedule
from ottla.app.monitoring.long_calls import LongCalls
from ottla.app.monitoring.metrics import PartitionLag
from ottla.app.partition_workers import MAX_RECORDS_PER_STEP, Drain, PartitionWorkers
from ottla.app.ports import ClusterPort, ConsumerPort
from ottla.app.record_memory import BufferMemory
from ottla.app.route import Middleware
from ottla.app.subscriptions import HandlerSubscription, subscribed_topics, subscriptions_of
from ottla.app.value_publisher import ValuePublisher
from ottla.client.errors import BrokerError
from ottla.client.records import TopicPartition
from ottla.common.commands import command_line
from ottla.common.concurrency import run_until_first_ends
from ottla.errors import ErrorCode
from ottla.migrations.group_topics import schedule_topic
from ottla.retries import topic_names
from ottla.retries.outage import Outage, is_outage, through_outages

log = logging.getLogger("ottla")

POLL_S = 0.1
FULL_S = 0.005
"""How long to wait before the next poll while all partitions have enough records."""
MISSING_S = 1.0
"""After this time topics are reported that do not exist."""
LONG_CALLS_S = 10.0
"""How often to look for handlers that run for a long time."""
LAG_S = 10.0
"""How often the ends of the partitions are requested, for the metrics."""
POLL_FAILURES_MAX = 3
"""After this many failed polls in a row, a new consumer joins the group."""


async def report_missing_topics(group: str, topics: Iterable[str], cluster: ClusterPort) -> None:
    """Log the topics that do not exist. The group gets their partitions as soon as somebody creates them."""
    for topic in topics:
        try:
            await cluster.topic_id(topic)
        except BrokerError as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            log.warning(
                "group %s waits for topic %s, which does not exist. `%s` creates it",
                group,
                topic,
                command_line("ottla topics create {}", topic),
            )


class GroupWorker:
    """Joins a group and processes its partitions between `run` and `stop`. An outage never ends it."""

    def __init__(
        self,
        group: str,
        subscriptions: Sequence[HandlerSubscription],
        middleware: Sequence[Middleware],
        cluster: ClusterPort,
        publisher: ValuePublisher,
        drain: Drain,
        memory: BufferMemory,
        limiters: Limiters,
    ) -> None:
        for topic in (topic for subscription in subscriptions for topic in subscription.topics):
            if isinstance(topic, str):
                subscriptions_of(topic, subscriptions)
        self._group = group
        self._subscriptions = subscriptions = list(subscriptions)
        self._cluster = cluster
        self._memory = memory
        self._largest = 64 << 10
        self._commits = CommitSchedule([subscription.settings.ack for subscription in subscriptions])
        self.partitions = PartitionWorkers(
            group=group,
            subscriptions=subscriptions,
            middleware=middleware,
            cluster=cluster,
            publisher=publisher,
            commits=self._commits,
            drain=drain,
            memory=memory,
            limiters=limiters,
        )
        self._ends: Mapping[TopicPartition, int] = {}
        self._member: ConsumerPort
        self._stopping = asyncio.Event()
        self.begun = asyncio.Event()
        """Set when the worker has joined the group."""

    async def run(self) -> None:
        """Work until `stop`. Joins the group again when its consumer fails. Raises errors that no outage causes."""
        try:
            await through_outages(f"group {self._group} cannot work", self._work, self._stopping)
        finally:
            self.partitions.report_omitted_lines(is_last=True)
            self.partitions.drained.set()

    def stop(self) -> None:
        """Let handlers finish, commit, and leave the group."""
        self._stopping.set()
        self.partitions.stop()

    @property
    def trouble(self) -> str:
        """Why the worker processes no records, "" if it does."""
        if not self.partitions.ready.is_set():
            return f"group {self._group} has not assigned partitions yet"
        if not self._member.is_connected:
            return f"group {self._group} does not respond"
        failing = [counts.handler for counts in self.partitions.counts if counts.is_outage]
        return f"outage: {', '.join(failing)} fails for many keys" if failing else ""

    @property
    def lags(self) -> list[PartitionLag]:
        """The lag of each partition, as of the last LAG_S seconds. Other threads may call it."""
        lags, ends = [], self._ends
        for topic_partition, owned in self.partitions.all.items():
            state = owned.worker.state
            if state is not None and topic_partition in ends:
                lags.append(PartitionLag(self._group, *topic_partition, max(0, ends[topic_partition] - state.offset)))
        return lags

    async def _work(self) -> None:
        """Join the group and process records until `stop`."""
        joined: list[ConsumerPort] = []
        try:
            await run_until_first_ends(self._join(joined), self._stopping.wait())
            if joined and not self._stopping.is_set():
                self.begun.set()
                await run_until_first_ends(
                    self._poll_until_stopping(),
                    self._commit_regularly(),
                    self._find_ends_regularly(),
                    self._report_waits(),
                    self._raise_failure(),
                )
            if not self._stopping.is_set():
                # gRPC cancels a call when its connection is closed.
                raise ConnectionAbortedError("a call to the cluster was cancelled")
        finally:
            await self.partitions.on_lost(list(self.partitions.all))
            for member in joined:
                await member.stop(commit=False)

    async def _join(self, joined: list[ConsumerPort]) -> None:
        await self._make_topics()
        topics = subscribed_topics(self._subscriptions)
        member = self._member = await self._cluster.join(self._group, topics)
        self.partitions.set_member(member)
        try:
            await member.subscribe(topics, listener=self.partitions)
        except BaseException:
            await member.stop(commit=False)
            raise
        joined.append(member)

    async def _make_topics(self) -> None:
        steps = [subscription.settings.step for subscription in self._subscriptions]
        if None in steps:
            await self._cluster.make_topic(self.partitions.dead_letters.topic, None)
        for index, subscription in enumerate(self._subscriptions):
            if (schedule := subscription.settings.schedule) is not None:
                topic = await schedule_topic(self._group, schedule.name, topic_names, self._cluster.logs)
                self._subscriptions[index] = subscription._replace(topics=[topic])
                await self._cluster.make_topic(topic, None)
        for step in steps:
            if step is not None:
                for suffix in (*step.retry.suffixes[1:], step.retry.dlt_topic_suffix):
                    await self._cluster.make_topic(step.topic + suffix, step.topic)

    async def _poll_until_stopping(self) -> None:
        loop, outage = asyncio.get_running_loop(), Outage(f"group {self._group} gets no records")
        failures = 0
        while not self._stopping.is_set():
            try:
                await self._poll_once()
                failures = 0
            except BaseException as error:
                failures += 1
                if failures == POLL_FAILURES_MAX or not is_outage(error):
                    raise
                await asyncio.sleep(outage.on_failure(error, loop.time()))
        # This drains the partitions first.
        await self._member.unsubscribe()

    async def _raise_failure(self) -> None:
        await self.partitions.failed

    async def _poll_once(self) -> None:
        full = self.partitions.are_full()
        max_records = min(MAX_RECORDS_PER_STEP, self._memory.records(self._largest))
        # A paused partition must be resumed soon after it has room again.
        timeout_s = 2 * FULL_S if self.partitions.paused else POLL_S
        polled = await self._member.poll_partitions(0 if full else timeout_s, 0 if full else max_records)
        if polled:
            self._largest = max(len(record.value or b"") for _, records in polled for record in records)
        self.partitions.follow_controls()
        self.partitions.feed(polled)
        polled_s = asyncio.get_running_loop().time()
        while not self._stopping.is_set() and self.partitions.are_full():
            await asyncio.sleep(FULL_S)
            if asyncio.get_running_loop().time() - polled_s > POLL_S:
                # The consumer must be polled to take part in rebalances.
                return

    async def _report_waits(self) -> None:
        """Report what somebody may wait for without knowing it."""
        await asyncio.sleep(MISSING_S)
        topics = dict.fromkeys(topic for subscription in self._subscriptions for topic in subscription.topics)
        names = [topic for topic in topics if isinstance(topic, str)]
        await through_outages(
            f"group {self._group} cannot check its topics",
            lambda: report_missing_topics(self._group, names, self._cluster),
        )
        long_calls, loop = LongCalls(), asyncio.get_running_loop()
        while True:
            long_calls.check(self.partitions.running(), loop.time())
            self.partitions.report_omitted_lines(is_last=False)
            await asyncio.sleep(LONG_CALLS_S)

    async def _find_ends_regularly(self) -> None:
        await self.partitions.ready.wait()
        while True:
            await through_outages(f"the lag of group {self._group} is unknown", self._find_ends)
            await asyncio.sleep(LAG_S)

    async def _find_ends(self) -> None:
        self._ends = await self._cluster.ends(list(self.partitions.all))

    async def _commit_regularly(self) -> None:
        while True:
            await self._commits.due()
            await through_outages(f"group {self._group} cannot commit offsets", self._commit)

    async def _commit(self) -> None:
        """Commit all changed offsets in one request."""
        positions = self.partitions.positions()
        if not positions:
            return
        try:
            await self._member.commit(positions)
        except BrokerError as error:
            # Another member has the partitions, or gets them with the next poll.
            log.info("not committed: %s", error)
        else:
            self.partitions.committed(positions)
