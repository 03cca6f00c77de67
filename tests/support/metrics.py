"""A node's snapshot, and its metrics as text."""

import asyncio

from ottla.cluster.counters import IsrChanges, TopicCounters
from ottla.cluster.metrics import kafka_names
from ottla.cluster.metrics.cluster_counts import ClusterCounts
from ottla.cluster.metrics.kafka_names import MetricSpelling
from ottla.cluster.metrics.node_snapshot import NodeSnapshot, QuorumFacts, ReplicaCounts, ReplicaFacts
from ottla.cluster.metrics.process import ProcessFacts
from ottla.common.histogram import Durations
from ottla.common.prometheus import render
from ottla.kraft.metadata.degradation import Degradation, Reason
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.raft.membership import Member
from ottla.kraft.raft.ready import Role
from ottla.kraft.raft.status import RaftStatus


def facts(*, is_controller: bool = False) -> NodeSnapshot:
    """Return the facts of a node that leads one of its two partitions, which is under-replicated."""
    counted, took = TopicCounters(), Durations()
    counted.records_in = 7
    took.add(10**6)
    members = (Member(1, "a:1"), Member(2, "b:1"))
    return NodeSnapshot(
        node_id=1,
        image=EMPTY_IMAGE,
        ready=True,
        replicas=[
            ReplicaFacts("t", 0, True, False, 100, 0, 7, 3, 2, 2),
            ReplicaFacts("t", 1, False, False, 100, 0, 7, 0, 0, 0),
        ],
        counts=ReplicaCounts(led=1, behind=1, at_min=1),
        is_controller=is_controller,
        controller_id=2,
        cluster=ClusterCounts(
            brokers=2, fenced=1, http=3, topics=1, partitions=2, offline=1, under_min=4, unwritable=1
        ),
        quorum=QuorumFacts(RaftStatus(1, Role.LEADER, 4, 1, 9, 9, 9, 1, 9, 0, members, None, ()), 5, 6, took, 1.5),
        topics={"t": counted},
        total=counted,
        isr_changes=IsrChanges(),
        requests={"Produce": took},
        recent={"Produce": took},
        writes=took,
        loop_delays=took,
        idle=0.9,
        connections={"KAFKA": 3},
        process=ProcessFacts(1.5, 80 << 20, 30, 1000, 1.0),
        disk_free_bytes=5,
        disk_total_bytes=10,
        clock_off_s=-90.0,
        degradations=[Degradation(2, Reason.BROKEN_LINK, 3)],
    )


def text(found: NodeSnapshot, spelling: MetricSpelling) -> str:
    async def run() -> bytes:
        families = await kafka_names.families(found, spelling)
        return b"".join(await render(families, openmetrics=False))

    return asyncio.run(run()).decode()
