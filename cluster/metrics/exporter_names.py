"""Names the cluster's metrics as kafka_exporter does (danielqsj/kafka_exporter 1.9), for its dashboards and alerts.

It adds the lag in seconds with the names of kafka_lag_exporter. That exporter estimates the lag; Ottla reports the age
of the record that a group reads next.
"""

from collections.abc import Callable, Iterator, Sequence

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.cluster_facts import ClusterFacts, CoordinatedGroup, PartitionOffsets, total_lag
from ottla.common.prometheus import SERIES_MAX, Family, MetricKind, Sample, escaped, labels, single_series
from ottla.kraft.metadata.image import BrokerRegistration, PartitionRegistration

PER_PARTITION = 7
"""The number of families with a series for each partition."""

_Row = tuple[str, PartitionOffsets | None, PartitionRegistration]


async def families(facts: ClusterFacts) -> list[Family]:
    """Return all families. Groups come first, so that their lag is included when there are too many series."""
    image = facts.image
    alive = [broker for broker in image.brokers.values() if not broker.fenced]
    brokers = [Sample(labels(id=broker.node_id, address=_address(broker)), 1) for broker in alive]
    topics = [
        Sample(labels(topic=name), len(topic.partitions))
        async for name, topic in in_slices(image.topics_by_name.items())
    ]
    too_many = len(facts.offsets) * PER_PARTITION > SERIES_MAX
    return [
        single_series("kafka_brokers", MetricKind.GAUGE, "Brokers in the cluster that are not fenced.", len(alive)),
        Family("kafka_broker_info", MetricKind.ANY, "A broker and its address.", brokers),
        *await _groups(facts.groups),
        Family("kafka_topic_partitions", MetricKind.GAUGE, "Partitions of a topic.", topics),
        *await (_by_topic(facts) if too_many else _by_partition(facts)),
    ]


def _address(broker: BrokerRegistration) -> str:
    for name in ("KAFKA", "GRPC", *broker.listeners):
        if name in broker.listeners:
            host, port = broker.listeners[name]
            return f"{host}:{port}"
    return ""


async def _groups(groups: Sequence[CoordinatedGroup]) -> list[Family]:
    places = [
        (f'topic="{position.topic}",partition="{position.partition}"}}', escaped(group.group_id), position)
        async for group, position in in_slices((group, position) for group in groups for position in group.lags)
    ]
    members = [Sample(labels(consumergroup=group.group_id), group.members) for group in groups]
    return [
        Family("kafka_consumergroup_members", MetricKind.GAUGE, "Members of a group.", members),
        *_queues(groups),
        Family(
            "ottla_consumergroup_outage",
            MetricKind.GAUGE,
            "1 if the handlers of a group fail for many keys, so that they pause.",
            [Sample(labels(consumergroup=group.group_id), int(group.is_outage)) for group in groups],
        ),
        Family(
            "ottla_consumergroup_records_without_commit",
            MetricKind.GAUGE,
            "Records in assigned partitions in which a group has never committed, so that its lag there is unknown.",
            [Sample(labels(consumergroup=group.group_id), sum(group.uncommitted.values())) for group in groups],
        ),
        Family(
            "kafka_consumergroup_current_offset",
            MetricKind.GAUGE,
            "The committed offset of a group, or the start offset of a share group.",
            (
                Sample(f'{{consumergroup="{group}",{at}', position.offset)
                for at, group, position in places
                if position.offset >= 0
            ),
        ),
        Family(
            "kafka_consumergroup_lag",
            MetricKind.GAUGE,
            "Records that a group has not finished, without those in its retry log.",
            (
                Sample(f'{{consumergroup="{group}",{at}', position.lag)
                for at, group, position in places
                if position.lag >= 0
            ),
        ),
        Family(
            "kafka_consumergroup_group_lag_seconds",
            MetricKind.GAUGE,
            "The age of the next record that a group reads; 0 when it has read all.",
            (
                Sample(f'{{group="{group}",{at}', position.lag_s)
                for at, group, position in places
                if position.lag_s >= 0
            ),
        ),
        *await _sums(groups),
    ]


def _queues(groups: Sequence[CoordinatedGroup]) -> list[Family]:
    """Return the figures of queues. A series is absent while its figure is unknown."""

    def family(name: str, meaning: str, value: Callable[[CoordinatedGroup], float | None]) -> Family:
        values = ((group.group_id, value(group)) for group in groups)
        samples = (Sample(labels(consumergroup=group), known) for group, known in values if known is not None)
        return Family(name, MetricKind.GAUGE, meaning, samples)

    return [
        family(
            "ottla_consumergroup_ready",
            "Jobs that wait for a worker.",
            lambda group: group.queue.ready if group.queue else None,
        ),
        family(
            "ottla_consumergroup_in_progress",
            "Jobs that a worker has.",
            lambda group: group.queue.in_progress if group.queue else None,
        ),
        family("ottla_consumergroup_retries", "Jobs that wait for a retry.", lambda group: group.retries),
        family(
            "ottla_consumergroup_dead_letters",
            "Dead letters that wait for a decision.",
            lambda group: group.dead_letters if group.queue or group.dead_letters else None,
        ),
        family(
            "ottla_consumergroup_oldest_job_age_seconds",
            "The time since the oldest unfinished job was published; 0 if there is none.",
            lambda group: group.queue.oldest_job_s if group.queue else None,
        ),
    ]


async def _sums(groups: Sequence[CoordinatedGroup]) -> list[Family]:
    positions: dict[tuple[str, str], list[int]] = {}
    by_topic: dict[tuple[str, str], list[int]] = {}
    ages: dict[str, list[float]] = {}
    places = ((group, position) for group in groups for position in group.lags)
    async for group, position in in_slices(places):
        key = (group.group_id, position.topic)
        positions.setdefault(key, []).append(position.offset)
        by_topic.setdefault(key, []).append(position.lag)
        ages.setdefault(group.group_id, []).append(position.lag_s)
    async for group_id, topic in in_slices((group.group_id, topic) for group in groups for topic in group.uncommitted):
        by_topic.setdefault((group_id, topic), []).append(-1)
        ages.setdefault(group_id, []).append(-1)
    # A series is absent instead of 0 while an offset or a lag is unknown.
    offsets = {key: sum(parts) async for key, parts in in_slices(positions.items()) if min(parts) >= 0}
    lags = {key: lag async for key, parts in in_slices(by_topic.items()) if (lag := total_lag(parts)) is not None}
    slowest = {group: max(parts) for group, parts in ages.items() if max(parts) > 0 or min(parts) >= 0}
    return [
        Family(
            f"kafka_consumergroup_{name}_sum",
            MetricKind.ANY,
            meaning,
            (Sample(labels(consumergroup=group, topic=topic), total) for (group, topic), total in sums.items()),
        )
        for name, meaning, sums in (
            ("current_offset", "The committed offsets of a group, summed over a topic.", offsets),
            ("lag", "Records of a topic that a group has not finished, without those in its retry log.", lags),
        )
    ] + [
        Family(
            "kafka_consumergroup_group_max_lag_seconds",
            MetricKind.GAUGE,
            "The largest lag of a group in seconds.",
            (Sample(labels(group=group), most) for group, most in slowest.items()),
        )
    ]


async def _by_partition(facts: ClusterFacts) -> list[Family]:
    rows = [
        (labels(topic=topic.name, partition=number), facts.offsets.get((topic.name, number)), partition)
        async for topic, number, partition in in_slices(facts.image.partitions())
    ]
    return [
        Family(
            "kafka_topic_partition_current_offset",
            MetricKind.GAUGE,
            "The next offset of a partition.",
            (Sample(label_set, offsets.high_watermark) for label_set, offsets, _ in rows if offsets),
        ),
        Family(
            "kafka_topic_partition_oldest_offset",
            MetricKind.GAUGE,
            "The first available offset of a partition.",
            (Sample(label_set, offsets.log_start) for label_set, offsets, _ in rows if offsets),
        ),
        *(
            Family(f"kafka_topic_partition_{name}", MetricKind.GAUGE, meaning, _samples(rows, value))
            for name, meaning, value in (
                ("leader", "The leader of a partition, -1 if there is none.", _leader),
                ("replicas", "Replicas of a partition.", _replicas),
                ("in_sync_replica", "Replicas of a partition that are in sync.", _in_sync),
                ("leader_is_preferred", "1 if the preferred replica leads.", _is_preferred),
                ("under_replicated_partition", "1 if a replica is not in sync.", _is_behind),
            )
        ),
    ]


async def _by_topic(facts: ClusterFacts) -> list[Family]:
    newest: dict[str, int] = {}
    oldest: dict[str, int] = {}
    async for (topic, _), (log_start, high_watermark) in in_slices(facts.offsets.items()):
        newest[topic] = newest.get(topic, 0) + high_watermark
        oldest[topic] = oldest.get(topic, 0) + log_start
    behind = 0
    async for _, _, partition in in_slices(facts.image.partitions()):
        behind += _is_behind(partition)
    return [
        *(
            Family(
                f"kafka_topic_partition_{name}_offset",
                MetricKind.GAUGE,
                "Offsets summed over a topic, because there are too many partitions for one series each.",
                [Sample(labels(topic=topic), value) for topic, value in values.items()],
            )
            for name, values in (("current", newest), ("oldest", oldest))
        ),
        single_series(
            "kafka_topic_partition_under_replicated_partition",
            MetricKind.GAUGE,
            "Partitions with a replica that is not in sync.",
            behind,
        ),
    ]


def _samples(rows: Sequence[_Row], value: Callable[[PartitionRegistration], int]) -> Iterator[Sample]:
    for label_set, _, partition in rows:
        yield Sample(label_set, value(partition))


def _leader(partition: PartitionRegistration) -> int:
    return partition.leader


def _replicas(partition: PartitionRegistration) -> int:
    return len(partition.replicas)


def _in_sync(partition: PartitionRegistration) -> int:
    return len(partition.isr)


def _is_preferred(partition: PartitionRegistration) -> int:
    return int(partition.leader == partition.preferred_leader)


def _is_behind(partition: PartitionRegistration) -> int:
    return int(len(partition.isr) < len(partition.replicas))
