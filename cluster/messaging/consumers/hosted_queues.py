"""Reports what this node's consumers are working on, for the views of a queue."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice

from msgspec.structs import replace

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.in_flight_records import InFlightRecords
from ottla.cluster.messaging.consumers.node_logs import NodeLogs
from ottla.cluster.messaging.consumers.pull_service import PullService
from ottla.cluster.metrics.positions import HostedGroups, HostedWork, Job
from ottla.cluster.metrics.reports import POSITIONS_MAX, oldest_jobs
from ottla.errors import OttlaError
from ottla.retries.core.partition_work import CALLS_MAX, QueueLimit
from ottla.retries.record_lookup import RecordLookup

KEYS_MAX_WAIT_S = 1.0
KEY_BYTES = 256
"""A list of jobs has this much of each key."""


class HostedQueues:
    """Implements `QueueHost`. It leaves out a partition whose state is uncertain, which is then shown as unknown."""

    def __init__(self, node: ConsumerDependencies, registry: ConsumerRegistry, pulls: PullService) -> None:
        self._node = node
        self._registry = registry
        self._pulls = pulls

    async def hosted_work(self, group: str | None) -> HostedGroups:
        """Return the work of one group, or with None of all."""
        groups: HostedGroups = {}
        entries = 0
        async for consumer in in_slices(self._registry.consumers_of(group)):
            async for partition in in_slices(consumer.certain_partitions()):
                name, topic, number = partition.dispatcher.source
                entries += 1 if name in groups else 2 + len(name) // 100
                if entries > POSITIONS_MAX:
                    return groups
                if partition.knows_its_jobs:
                    offsets = {delivery.record.offset for delivery in consumer.records.with_clients(partition)}
                    work = partition.dispatcher.work(offsets)
                    if consumer.records.leases is not None:
                        limit = QueueLimit.LEASES if consumer.limit.is_spent else self._pulls.reached_limit(name)
                        work = replace(work, limit=limit or work.limit)
                    groups.setdefault(name, []).append(HostedWork(topic, number, work))
        return groups

    async def hosted_jobs(self, group: str) -> list[Job]:
        """Return the oldest jobs that clients have got from this node."""
        jobs: list[Job] = []
        async for consumer in in_slices(self._registry.consumers_of(group)):
            async for partition in in_slices(consumer.certain_partitions()):
                jobs = oldest_jobs([*jobs, *islice(_jobs(consumer, partition), CALLS_MAX)])
        return jobs

    def pulls_end_in_ms(self, group: str) -> int | None:
        """Return when the member for Pull leaves the group unless a worker calls; None while a pull waits."""
        return self._pulls.ends_in_ms(group)

    async def with_keys(self, jobs: Sequence[Job]) -> list[Job]:
        """Read the keys of handlers' jobs from their topics. One that is not found in time stays unset."""
        logs, found = NodeLogs(self._node), list(jobs)
        lookups = {(job.topic, job.partition): RecordLookup(logs, job.topic, job.partition) for job in jobs}
        with suppress(TimeoutError):
            async with asyncio.timeout(KEYS_MAX_WAIT_S):
                for index, job in enumerate(jobs):
                    if not job.is_hosted:
                        with suppress(OttlaError):
                            key = (await lookups[job.topic, job.partition].record(job.offset)).key
                            found[index] = replace(job, key=key and key[:KEY_BYTES])
        return found


def _jobs(consumer: HostedConsumer, partition: InFlightRecords) -> Iterator[Job]:
    leases = consumer.records.leases
    for (_, topic, number), record, attempt, ack_id, *_ in consumer.records.with_clients(partition):
        lease = None if leases is None else leases.find(ack_id)
        worker = lease or consumer.caller
        yield Job(
            topic=topic,
            partition=number,
            offset=record.offset,
            delivery=attempt,
            began_ms=partition.dispatcher.running_call(record.offset).began_ms,
            principal=worker.principal,
            host=worker.host,
            key=record.key and record.key[:KEY_BYTES],
            left_ms=None if leases is None else round(1000 * leases.left_s(ack_id)),
            is_hosted=True,
        )
