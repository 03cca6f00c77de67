"""Names a node's metrics as Redpanda's `/public_metrics` does, for its dashboards.

As in Redpanda, a node reports the partitions that it leads and the groups that it coordinates, and the active
controller reports the cluster, so that sums over all nodes are correct.
"""

import time
from collections.abc import Iterator, Sequence
from importlib.metadata import version

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.cluster_facts import ClusterFacts, CoordinatedGroup, total_lag
from ottla.cluster.metrics.node_snapshot import NodeSnapshot, ReplicaFacts
from ottla.common.prometheus import Family, MetricKind, Sample, counter, escaped, gauge, histogram, labels

REQUESTS = {"Produce": "produce", "FetchConsumer": "consume"}
VERSION = version("ottla")


async def families(node: NodeSnapshot, cluster: ClusterFacts) -> list[Family]:
    """Return all metrics that have a counterpart in Ottla."""
    groups = [group for group in cluster.groups if group.coordinator == node.node_id]
    return [
        *_cluster(node),
        *_process(node),
        *_traffic(node),
        *await _groups(groups),
        *await _partitions(node, cluster),
    ]


def _cluster(node: NodeSnapshot) -> Iterator[Family]:
    counts = node.cluster
    if not node.is_controller:
        return
    for name, meaning, value in (
        ("brokers", "Brokers of the cluster.", counts.brokers + counts.fenced),
        ("topics", "Topics.", counts.topics),
        ("partitions", "Partitions.", counts.partitions),
        ("unavailable_partitions", "Partitions without a leader.", counts.offline),
    ):
        yield gauge(f"redpanda_cluster_{name}", meaning, value)


def _process(node: NodeSnapshot) -> Iterator[Family]:
    for name, meaning, value in (
        ("storage_disk_free_bytes", "Free space on the data directory's disk.", node.disk_free_bytes),
        ("storage_disk_total_bytes", "Size of the data directory's disk.", node.disk_total_bytes),
        ("rpc_active_connections", "Client connections.", sum(node.connections.values())),
    ):
        yield gauge(f"redpanda_{name}", meaning, value)
    uptime_s = max(time.time_ns() / 1e9 - node.process.started_s, 0.0)
    yield counter("redpanda_application_uptime_seconds_total", "Seconds since the process started.", uptime_s)
    build = [Sample(labels(redpanda_version=VERSION), 1)]
    yield Family("redpanda_application_build", MetricKind.ANY, "The release of this node.", build)


def _traffic(node: NodeSnapshot) -> Iterator[Family]:
    topics = [
        (f'redpanda_namespace="kafka",redpanda_topic="{name}"', counters) for name, counters in node.topics.items()
    ]
    yield Family(
        "redpanda_kafka_request_bytes_total",
        MetricKind.COUNTER,
        "Bytes of record batches written and read by clients.",
        [
            Sample(f'{{{label_set},redpanda_request="{request}"}}', count)
            for label_set, counters in topics
            for request, count in (("produce", counters.bytes_in), ("consume", counters.bytes_out))
        ],
    )
    yield Family(
        "redpanda_kafka_records_produced_total",
        MetricKind.COUNTER,
        "Records written by clients.",
        [Sample(f"{{{label_set}}}", counters.records_in) for label_set, counters in topics],
    )
    yield Family(
        "redpanda_kafka_records_fetched_total",
        MetricKind.COUNTER,
        "Records read by clients.",
        [Sample(f"{{{label_set}}}", counters.records_out) for label_set, counters in topics],
    )
    yield histogram(
        "redpanda_kafka_request_latency_seconds",
        "Time from a request to its answer.",
        [
            (f'redpanda_request="{REQUESTS[name]}"', durations)
            for name, durations in node.requests.items()
            if name in REQUESTS
        ],
    )


async def _groups(groups: Sequence[CoordinatedGroup]) -> list[Family]:
    places = ((escaped(group.group_id), position) for group in groups for position in group.lags)
    offsets = [
        Sample(
            f'{{redpanda_group="{group}",redpanda_topic="{position.topic}",redpanda_partition="{position.partition}"}}',
            position.offset,
        )
        async for group, position in in_slices(places)
    ]
    sizes = [(labels(redpanda_group=group.group_id), group) for group in groups]
    lags = [(label_set, [lag.lag for lag in group.lags] + [-1] * len(group.uncommitted)) for label_set, group in sizes]
    known = [(label_set, total, max(parts)) for label_set, parts in lags if (total := total_lag(parts)) is not None]
    prefix = "redpanda_kafka_consumer_group"
    return [
        Family(f"{prefix}_committed_offset", MetricKind.GAUGE, "The committed offset of a group.", offsets),
        Family(
            f"{prefix}_consumers",
            MetricKind.GAUGE,
            "Members of a group.",
            [Sample(label_set, group.members) for label_set, group in sizes],
        ),
        Family(
            f"{prefix}_topics",
            MetricKind.GAUGE,
            "Topics for which a group has committed offsets.",
            [Sample(label_set, len({lag.topic for lag in group.lags})) for label_set, group in sizes],
        ),
        Family(
            f"{prefix}_lag_sum",
            MetricKind.ANY,
            "Records that a group has not read yet.",
            [Sample(label_set, total) for label_set, total, _ in known],
        ),
        Family(
            f"{prefix}_lag_max",
            MetricKind.GAUGE,
            "The largest lag of a group in a single partition.",
            [Sample(label_set, largest) for label_set, _, largest in known],
        ),
    ]


async def _partitions(node: NodeSnapshot, cluster: ClusterFacts) -> list[Family]:
    rows: list[tuple[str, ReplicaFacts]] = [
        (
            labels(redpanda_namespace="kafka", redpanda_topic=replica.topic, redpanda_partition=replica.partition),
            replica,
        )
        async for replica in in_slices(node.replicas)
        if replica.leads
    ]
    epochs = (
        Sample(label_set, partition.leader_epoch)
        for label_set, replica in rows
        if (partition := cluster.image.partition(replica.topic, replica.partition)) is not None
    )
    ends = (
        Sample(label_set, offsets.high_watermark)
        for label_set, replica in rows
        if (offsets := cluster.offsets.get((replica.topic, replica.partition))) is not None
    )
    behind = (Sample(label_set, replica.replicas - replica.in_sync) for label_set, replica in rows)
    return [
        Family("redpanda_kafka_max_offset", MetricKind.GAUGE, "The next offset of a partition.", ends),
        Family("redpanda_kafka_under_replicated_replicas", MetricKind.GAUGE, "Replicas that are not in sync.", behind),
        Family("redpanda_raft_leadership_changes", MetricKind.ANY, "Leader changes of a partition.", epochs),
    ]
