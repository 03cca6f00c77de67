"""Lets a client produce, consume and administer while a node fails. A test and a benchmark use the result."""

import asyncio
import itertools
import random
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.wire.messages.create_topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from tests.compat.clients.roles import EARLIEST, Client, Report, Role, playing
from tests.compat.read_scenarios import offsets
from tests.compat.target import Target

FAULTS = {"kill": LocalCluster.kill, "stop": LocalCluster.stop}
TOPIC = "failover"
PAUSES_S = {"produce": 0.01, "admin": 0.05}
SUCCESSES = {"produce": 100, "consume": 100, "admin": 20}
"""What each role must achieve before the fault, and again after it."""


class Failover(NamedTuple):
    """The reports of each role, when the fault began and the node was gone, and what the cluster has afterwards."""

    reports: dict[str, list[Report]]
    began_s: float
    gone_s: float
    log: list[Report]
    topics: set[str | None]


def fail_over(client: Client, fault: str, folder: Path) -> Failover:
    """Start three nodes, and end the one that is the controller, the partition's leader and the group's coordinator."""
    cluster = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()))
    try:
        asyncio.run(cluster.up())
        return run_roles(client, [node.kafka for node in cluster.nodes], lambda node: FAULTS[fault](cluster, node))
    finally:
        cluster.down()


def run_roles(client: Client, addresses: list[str], end_node: Callable[[int], object]) -> Failover:
    """Run the client until each role has succeeded often enough without the node. addresses: of nodes 1, 2 and 3."""
    with closing(Target(",".join(addresses), uuid4().hex)) as target:
        victim = target.metadata().controller_id
        group = _prepare(target, victim, addresses[victim - 1])
    with (
        playing(client, target.bootstrap, "consume", TOPIC, group) as consumer,
        playing(client, target.bootstrap, "produce", TOPIC, pause_s=PAUSES_S["produce"]) as producer,
        playing(client, target.bootstrap, "admin", TOPIC, pause_s=PAUSES_S["admin"]) as admin,
        closing(Target(addresses[victim % 3], "survivor")) as survivor,
    ):
        roles = {"produce": producer, "consume": consumer, "admin": admin}
        _await_successes(roles, 0)
        began_s = time.monotonic()
        end_node(victim)
        gone_s = time.monotonic()
        _await_successes(roles, gone_s)
        reports = {name: role.reports.copy() for name, role in roles.items()}
        last = offsets(survivor, TOPIC, -1)[1] - 1
        _await_offset(consumer, last)
        reports["consume"] = consumer.reports.copy()
        with playing(client, survivor.bootstrap, "read", TOPIC, str(EARLIEST)) as reader:
            _await_offset(reader, max(report.offset for report in reports["consume"]))
        return Failover(reports, began_s, gone_s, reader.reports, {topic.name for topic in survivor.all_topics()})


def _prepare(target: Target, node_id: int, address: str) -> str:
    """Create the topic with a node as its leader, and return a group that this node coordinates."""
    replicas = CreatableReplicaAssignment(broker_ids=(node_id, *({1, 2, 3} - {node_id})))
    topic = CreatableTopic(name=TOPIC, num_partitions=-1, replication_factor=-1, assignments=(replicas,))
    assert target.call(CreateTopicsRequest(topics=(topic,)), 7).topics[0].error_code == 0
    groups = (f"group-{number}" for number in itertools.count())
    return next(group for group in groups if "{}:{}".format(*target.coordinator(group)) == address)


def _await_successes(roles: dict[str, Role], after_s: float) -> None:
    for name, role in roles.items():
        role.wait(lambda reports: sum(report.time_s > after_s for report in reports) >= SUCCESSES[name])  # noqa: B023


def _await_offset(role: Role, offset: int) -> None:
    role.wait(lambda reports: any(report.offset >= offset for report in reports))
