"""Carries out a purge in topics that no worker reads: the coordinator joins the group until that is committed.

Without it, the purged jobs would be counted, and raise alerts, until the next worker comes. It is only a shortcut: if
it fails, the mark stays, and the next owner of each partition finishes the jobs.
"""

import asyncio
from contextlib import suppress

from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.cluster.messaging.consumers.pull_service import LEASED_BYTES_MAX, LEASED_RECORDS_MAX, REBALANCE_MS
from ottla.cluster.security.caller import THIS_BROKER

PURGE_MAX_S = 60.0
"""A partition that cannot be read must not keep the others from workers that come meanwhile."""


class PurgeMembers:
    """Starts members that deliver nothing. While one runs, its topics count as read, so a repeat starts no other."""

    def __init__(self, registry: ConsumerRegistry) -> None:
        self._registry = registry

    def start(self, group: str, topics: tuple[str, ...]) -> None:
        """Join a group in the background. Raises NotServingError."""
        options = ConsumerOptions(
            subscription=GroupSubscription(group, topics, "", None, REBALANCE_MS),
            latest=False,
            by_key=True,
            max_records=LEASED_RECORDS_MAX,
            max_bytes=LEASED_BYTES_MAX,
            max_deliveries=0,
            # So it keeps the tags in the commits, and passes on the leases that it finds.
            is_pulled=True,
        )
        self._registry.supervise(_leave_when_purged(self._registry.open(THIS_BROKER, options)), group)


async def _leave_when_purged(consumer: HostedConsumer) -> None:
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(PURGE_MAX_S):
                while not (consumer.state.is_leaving or consumer.state.has_ended or _has_purged(consumer)):
                    consumer.changed.clear()
                    await consumer.changed.wait()
    finally:
        consumer.leave(0)


def _has_purged(consumer: HostedConsumer) -> bool:
    partitions = consumer.records.partitions
    return bool(consumer.partitions) and consumer.is_reading and all(each.dispatcher.has_purged for each in partitions)
