"""Names the cluster's metrics as kafka_exporter does (danielqsj/kafka_exporter 1.9), for its dashboards and alerts.

It adds the lag in seconds with the names of kafka_lag_exporter. That exporter estimates the lag; Ottla reports the age
of the record that a group reads next.
"""

from collections.abc import Callable, Sequence

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.cluster_facts import ClusterFacts, CoordinatedGroup, GroupLag, total_lag
from ottla.common.prometheus import SERIES_MAX, Family, MetricKind, Sample, escaped, gauge, labels
from ottla.kraft.metadata.image import BrokerRegistration, PartitionRegistration

PER_PARTITION = 7
"""The number of families with a series for each partition."""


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
        gauge("kafka_brokers", "Brokers in the cluster that are not fenced.", len(alive)),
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

    def family(name: str, meaning: str, label: str, value: Callable[[GroupLag], float]) -> Family:
        """A series is absent while its value is unknown."""
        samples = (
            Sample(f'{{{label}="{group}",{at}', known) for at, group, lag in places if (known := value(lag)) >= 0
        )
        return Family(f"kafka_consumergroup_{name}", MetricKind.GAUGE, meaning, samples)

    return [
        *_whole_groups(groups),
        family(
            "current_offset",
            "The committed offset of a group, or the start offset of a share group.",
            "consumergroup",
            lambda position: position.offset,
        ),
        family(
            "lag",
            "Records that a group has not finished, without those in its retry log.",
            "consumergroup",
            lambda position: position.lag,
        ),
        family(
            "group_lag_seconds",
            "The age of the next record that a group reads; 0 when it has read all.",
            "group",
            lambda position: position.lag_s,
        ),
        *await _sums(groups),
    ]


def _whole_groups(groups: Sequence[CoordinatedGroup]) -> list[Family]:
    """Return the figures that a group has once. A series is absent while its figure is unknown."""

    def family(name: str, meaning: str, value: Callable[[CoordinatedGroup], float | None]) -> Family:
        values = ((group.group_id, value(group)) for group in groups)
        samples = (Sample(labels(consumergroup=group), known) for group, known in values if known is not None)
        return Family(name, MetricKind.GAUGE, meaning, samples)

    return [
        family("kafka_consumergroup_members", "Members of a group.", lambda group: group.members),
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
            "Dead letters that wait for a decision. A large count may be a lower bound.",
            lambda group: group.dead_letters if group.queue or group.dead_letters else None,
        ),
        family(
            "ottla_consumergroup_oldest_job_age_seconds",
            "The time since the oldest unfinished job was published; 0 if there is none.",
            lambda group: group.queue.oldest_job_s if group.queue else None,
        ),
        family(
            "ottla_consumergroup_stuck",
            "1 if the members of a group have left a record waiting for 30 s, and no job's deadline will end that.",
            lambda group: int(any(lag.is_stuck for lag in group.lags)),
        ),
        family(
            "ottla_consumergroup_paused",
            "1 while a group is paused. Other groups have no series.",
            lambda group: None if group.pause is None else 1,
        ),
        family(
            "ottla_consumergroup_endless_pause_seconds",
            "How long a group has been paused, if that pause does not end by itself.",
            lambda group: group.paused_s if group.pause is not None and group.pause.until_ms is None else None,
        ),
        family(
            "ottla_consumergroup_outage",
            "1 if the handlers of a group fail for many keys, so that they pause.",
            lambda group: int(group.is_outage),
        ),
        family(
            "ottla_consumergroup_records_without_commit",
            "Records in assigned partitions in which a group has never committed, so that its lag there is unknown.",
            lambda group: sum(group.uncommitted.values()),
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

    def family(name: str, meaning: str, value: Callable[[PartitionRegistration], int]) -> Family:
        samples = (Sample(label_set, value(partition)) for label_set, _, partition in rows)
        return Family(f"kafka_topic_partition_{name}", MetricKind.GAUGE, meaning, samples)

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
        family("leader", "The leader of a partition, -1 if there is none.", lambda partition: partition.leader),
        family("replicas", "Replicas of a partition.", lambda partition: len(partition.replicas)),
        family("in_sync_replica", "Replicas of a partition that are in sync.", lambda partition: len(partition.isr)),
        family(
            "leader_is_preferred",
            "1 if the preferred replica leads.",
            lambda partition: int(partition.leader == partition.preferred_leader),
        ),
        family("under_replicated_partition", "1 if a replica is not in sync.", _is_behind),
    ]


async def _by_topic(facts: ClusterFacts) -> list[Family]:
    newest: dict[str, int] = {}
    oldest: dict[str, int] = {}
    async for (topic, _), (log_start, high_watermark, _) in in_slices(facts.offsets.items()):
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
        gauge(
            "kafka_topic_partition_under_replicated_partition", "Partitions with a replica that is not in sync.", behind
        ),
    ]


def _is_behind(partition: PartitionRegistration) -> int:
    return int(len(partition.isr) < len(partition.replicas))
