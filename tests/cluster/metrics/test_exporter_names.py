"""Metrics under kafka_exporter's names, for few and for many partitions."""

import asyncio
from uuid import UUID

from ottla.cluster.metrics.cluster_facts import (
    ClusterFacts,
    CoordinatedGroup,
    GroupLag,
    PartitionOffsets,
    uncommitted_records,
)
from ottla.cluster.metrics.exporter_names import families
from ottla.cluster.metrics.positions import CommittedPosition
from ottla.cluster.metrics.reports import GroupReport
from ottla.common.prometheus import SERIES_MAX, render
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration, TopicImage


def facts(partitions: int, *groups: CoordinatedGroup) -> ClusterFacts:
    registration = PartitionRegistration(replicas=(1, 2), isr=(1,), leader=1)
    topic = TopicImage("t", UUID(int=1), dict.fromkeys(range(partitions), registration))
    image = MetadataImage(topics_by_id={topic.topic_id: topic}, topics_by_name={"t": topic})
    return ClusterFacts(image, {("t", n): PartitionOffsets(1, 10) for n in range(partitions)}, groups)


def text(found: ClusterFacts) -> str:
    async def run() -> bytes:
        return b"".join(await render(await families(found), openmetrics=False))

    return asyncio.run(run()).decode()


def test_a_groups_lag_by_partition_and_in_sum() -> None:
    lags = (GroupLag("t", 0, 4, 6, 2.5), GroupLag("t", 1, 10, 0, 0.0), GroupLag("t", 2, 1, -1, -1.0))
    found = text(facts(3, CoordinatedGroup('g"1', 1, 2, lags)))
    for line in (
        r'kafka_consumergroup_lag{consumergroup="g\"1",topic="t",partition="0"} 6',
        r'kafka_consumergroup_lag_sum{consumergroup="g\"1",topic="t"} 6',
        r'kafka_consumergroup_current_offset_sum{consumergroup="g\"1",topic="t"} 15',
        r'kafka_consumergroup_group_lag_seconds{group="g\"1",topic="t",partition="0"} 2.5',
        r'kafka_consumergroup_group_max_lag_seconds{group="g\"1"} 2.5',
        r'kafka_consumergroup_members{consumergroup="g\"1"} 2',
        'kafka_topic_partition_under_replicated_partition{topic="t",partition="2"} 1',
    ):
        assert f"\n{line}\n" in found
    # An unknown lag is not reported as 0.
    assert 'kafka_consumergroup_lag{consumergroup="g\\"1",topic="t",partition="2"}' not in found


def test_a_sum_is_absent_instead_of_0_while_a_lag_is_unknown() -> None:
    lags = (GroupLag("t", 0, 10, 0, 0.0), GroupLag("t", 1, 1, -1, -1.0))
    found = text(facts(2, CoordinatedGroup("unknown", 1, 1, lags), CoordinatedGroup("known", 1, 1, lags[:1])))
    assert [line for line in found.splitlines() if "lag_sum{" in line or "max_lag_seconds{" in line] == [
        'kafka_consumergroup_lag_sum{consumergroup="known",topic="t"} 0',
        'kafka_consumergroup_group_max_lag_seconds{group="known"} 0.0',
    ]


def test_records_before_the_first_commit_make_the_lag_unknown() -> None:
    report = GroupReport("g", 1, (CommittedPosition("t", 0, 10),), subscribed=["t", "empty"])
    uncommitted = asyncio.run(uncommitted_records(report, {"t": {0: 9, 1: 7}, "other": {0: 5}}))
    assert uncommitted == {"t": 7}
    idle = CoordinatedGroup("idle", 1, 1, (GroupLag("t", 0, 10, 0, 0.0),), uncommitted=uncommitted)
    behind = CoordinatedGroup("behind", 1, 1, (GroupLag("t", 0, 4, 6, 2.5),), uncommitted=uncommitted)
    lines = text(facts(2, idle, behind)).splitlines()
    assert [line for line in lines if "_sum{" in line or "max_lag_seconds{" in line or "commit{" in line] == [
        'ottla_consumergroup_records_without_commit{consumergroup="idle"} 7',
        'ottla_consumergroup_records_without_commit{consumergroup="behind"} 7',
        'kafka_consumergroup_current_offset_sum{consumergroup="idle",topic="t"} 10',
        'kafka_consumergroup_current_offset_sum{consumergroup="behind",topic="t"} 4',
        'kafka_consumergroup_lag_sum{consumergroup="behind",topic="t"} 6',
        'kafka_consumergroup_group_max_lag_seconds{group="behind"} 2.5',
    ]


def test_thousands_of_partitions_are_reported_per_topic() -> None:
    """A scrape must not cause an outage, and the sums in dashboards must stay correct."""
    found = text(facts(10_000))
    assert '\nkafka_topic_partition_current_offset{topic="t"} 100000\n' in found
    assert "\nkafka_topic_partition_under_replicated_partition 10000\n" in found
    assert found.count("\n") < 50
    assert "\nottla_metrics_dropped_series 0\n" in found


def test_many_groups_are_cut_off_at_the_limit() -> None:
    lags = tuple(GroupLag("t", n, 1, 1, 1.0) for n in range(200))
    found = text(facts(1, *(CoordinatedGroup(f"g{n}", 1, 1, lags) for n in range(100))))
    assert found.count("{") == SERIES_MAX - 1
    assert "\nottla_metrics_dropped_series 0\n" not in found
