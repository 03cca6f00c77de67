"""Connects an app to a cluster through the SDK's clients."""

import asyncio
import logging
from collections.abc import Awaitable, Mapping, Sequence
from re import Pattern
from typing import Literal

from ottla.app.handlers.lease import check_lease
from ottla.app.large_values import LargeValues
from ottla.app.lifecycle import group_ownership
from ottla.app.lifecycle.blocked_loop import BLOCKED_MAX_S
from ottla.app.sdk_logs import SdkLogs
from ottla.client.admin import Admin
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.consumer import Consumer
from ottla.client.delayed.due import DeliveryTime
from ottla.client.errors import BrokerError, suppress_codes
from ottla.client.record_limits import LIMIT_RAISED_TO
from ottla.client.records import TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.common.clock import wall_ms
from ottla.errors import ErrorCode
from ottla.retries.core.key_scheduler import NEVER_MS
from ottla.retries.ports import NewRecord
from ottla.retries.topic_names import takes_copies

log = logging.getLogger("ottla")

CONFIGS = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}
"""Disables retention, because the topics contain pending records."""
SESSION_MS = 10_000
CLOCK_CHECK_S = 60.0
HEADERS_BYTES = 64 << 10
"""The maximum size of the headers that a failed record gets."""
COMMIT_MS = 60_000
"""How long a worker may need after its handlers have finished until it releases a partition."""


class SdkClock:
    """The system clock."""

    def now_ms(self) -> int:
        """Return milliseconds since the epoch."""
        return wall_ms()

    async def wait(self, event: asyncio.Event, until_ms: int) -> None:
        """Wait for the event, or until that time, also if the clock is changed meanwhile."""
        while True:
            left_s = max(0.0, (until_ms - self.now_ms()) / 1000)
            try:
                async with asyncio.timeout(None if until_ms == NEVER_MS else min(left_s, CLOCK_CHECK_S)):
                    await event.wait()
                return
            except TimeoutError:
                if left_s <= CLOCK_CHECK_S:
                    return

    async def wait_for_run(self, event: asyncio.Event, until_ms: int) -> None:
        """Do the same as `wait`."""
        await self.wait(event, until_ms)


class SdkCluster:
    """Implements `ClusterPort` with a producer, an admin client and consumers."""

    def __init__(
        self, bootstrap: BootstrapOrConfig, reset: Literal["earliest", "latest"], drain_s: float, fetch_bytes: int
    ) -> None:
        """A group without committed offsets starts at `reset`. The handlers of a revoked partition may take
        `drain_s`. Each consumer has a buffer of `fetch_bytes`.
        """
        self._bootstrap = bootstrap
        self._reset: Literal["earliest", "latest"] = reset
        self._fetch_bytes = fetch_bytes
        self._drain_ms = int(drain_s * 1000)
        self._admin = Admin(bootstrap)
        self.logs = SdkLogs(bootstrap, self._admin)
        self.clock = SdkClock()
        self.large_values = LargeValues(ValueStore(self.logs.config))

    async def open(self) -> None:
        """Connect the clients. Raises NoBrokerError."""
        await self.logs.open()

    async def close(self) -> None:
        """Deliver pending records, and close the clients."""
        try:
            await self.logs.close()
        finally:
            await self._admin.close()

    async def join(self, group: str, topics: Sequence[str] | Pattern[str]) -> Consumer:
        """Create a consumer, after a check that the group does not belong to another program."""
        with suppress_codes(ErrorCode.GROUP_ID_NOT_FOUND):
            group_ownership.check(group, (await self._admin.describe_group(group)).members, topics)
        brokers = len((await self._admin.describe_cluster()).brokers)
        member = Consumer(
            self._bootstrap,
            group_id=group,
            enable_auto_commit=False,
            resolve_claim_checks=False,
            auto_offset_reset=self._reset,
            max_buffer_bytes=max(1, self._fetch_bytes // max(1, brokers)),
            # A new coordinator waits this long for members that died just before it took over.
            session_timeout_ms=SESSION_MS,
            # A process that ends because its event loop is blocked does so before its partitions move.
            max_poll_interval_ms=int(BLOCKED_MAX_S * 1000) + SESSION_MS,
            rebalance_timeout_ms=self._drain_ms + COMMIT_MS,
        )
        member.last_poll.is_watched = False
        return await member.with_placeholders().following_controls().start()

    async def publish(
        self, topic: str, record: NewRecord, partition: int | None = None, due: DeliveryTime | None = None
    ) -> Awaitable[object]:
        """Queue a record in the producer."""
        producer = await self.logs.producer()
        value, headers = record.value, record.headers
        if self.large_values.store.url:
            value, headers = await producer.store_if_large(topic, record.key, value, headers)
            # The handler may have lost its partition during the upload.
            check_lease()
        return await producer.send(
            topic,
            value,
            key=record.key,
            headers=headers,
            partition=partition,
            deliver_at=None if due is None else due.deliver_at,
            delay=None if due is None else due.delay_s,
        )

    async def make_topic(self, name: str, like: str | None) -> None:
        """Create the topic if it does not exist. Add partitions to an existing one if `like` has more."""
        partitions, limit = 1, 0
        if like is not None:
            model = (await self._admin.topics([like]))[0]
            partitions = len(model.partitions)
            # Copies have additional headers.
            limit = min(model.max_message_bytes + HEADERS_BYTES, max(model.max_message_bytes, LIMIT_RAISED_TO))
        size = {} if takes_copies(name) or not limit else {"max.message.bytes": str(limit)}
        try:
            await self._admin.create_topic(name, partitions=partitions, configs={**CONFIGS, **size})
        except BrokerError as error:
            if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
            await self._add_partitions(name, partitions, like)
            if (await self._admin.topics([name]))[0].max_message_bytes < limit and size:
                await self._admin.alter_topic_configs(name, set_=size)

    async def _add_partitions(self, name: str, partitions: int, like: str | None) -> None:
        current = len((await self._admin.topics([name]))[0].partitions)
        if current >= partitions:
            return
        log.warning(
            "%s has %d partitions instead of %d now. Keys have moved: newer records may overtake those that wait in %s",
            like,
            partitions,
            current,
            name,
        )
        try:
            await self._admin.create_partitions(name, partitions, move_keys=True)
        except BrokerError:
            # Another worker was faster.
            if len((await self._admin.topics([name]))[0].partitions) < partitions:
                raise

    async def topic_id(self, topic: str) -> str:
        """Return the id from the cluster's metadata."""
        return (await self._admin.topics([topic]))[0].topic_id

    async def ends(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, int]:
        """Return the high watermarks."""
        return await self.logs.ends(partitions)

    async def start_position(self, topic_partition: TopicPartition) -> int:
        """Return the first or last offset, according to the reset policy."""
        find = self.logs.start if self._reset == "earliest" else self.logs.stable_end
        return await find(*topic_partition)
