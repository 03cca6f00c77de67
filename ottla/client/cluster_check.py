"""Checks a cluster: the state of nodes and replicas, and a record that is written and read."""

import asyncio
import time
import uuid
from collections.abc import Container, Sequence
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.consumer import Consumer
from ottla.client.errors import suppress_codes
from ottla.client.maintenance.scheduled_counts import list_command
from ottla.client.maintenance.shared_hosts import hosts_of, placed_partitions, shared_host_warnings
from ottla.client.producer import Producer
from ottla.client.repair import damage_in, describe_log_dirs
from ottla.client.retention_check import disk_warnings, group_warnings
from ottla.client.stray_logs import StrayLogCopy, stray_logs_in
from ottla.common.commands import command_line
from ottla.common.formats import LEVEL_9
from ottla.common.health_rules import WriteObstacle, out_of_sync, write_obstacle
from ottla.common.wording import counted, named_nodes
from ottla.errors import ErrorCode, OttlaError
from ottla.retries import topic_names
from ottla.v1 import admin_pb2 as pb
from ottla.v1.messaging_pb2 import ScheduledCount

TOPIC = "__ottla_check"
"""The topic of the test record, with one partition and a retention of an hour."""
ATTEMPT_S = 15.0
DELIVERY_S = 5.0
PAUSE_S = 0.3
MAX_NAMES_SHOWN = 3
DAMAGE_MAX = COMMANDS_MAX = 10
NO_CONTROLLER = (
    "there is no controller, so all reads and writes fail (too few voters are up: start those that `ottla quorum "
    "describe` lists)"
)
TOO_FEW_IN_SYNC = "fewer replicas are in sync than min.insync.replicas: start the missing nodes"
FULL_DISKS = "disks are full: enlarge them, or delete records"


class Finding(NamedTuple):
    """The result of a check."""

    problems: list[str]
    """One sentence for each problem; none for a healthy cluster."""
    nodes: int = 0
    partitions: int = 0
    round_trip_s: float = -1.0
    """The time that the test record took; -1.0 if it was not read back."""
    warnings: Sequence[str] = ()
    """Conditions that need an operator although the cluster works."""


async def check_cluster(bootstrap: str, wait_s: float = 0.0, nodes: int = 1) -> Finding:
    """Check a cluster until it is healthy and has at least `nodes` nodes, or until `wait_s` is over, but at least once.

    Problems of the cluster do not raise exceptions.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + wait_s
    finding = Finding([])
    while True:
        left_s = deadline_s - loop.time()
        check = _CheckAttempt(bootstrap, nodes)
        try:
            async with asyncio.timeout(left_s if 0 < left_s < wait_s else ATTEMPT_S):
                finding = await check.run_check()
        except TimeoutError:
            # The last check may have been interrupted; the result of an earlier one is then more complete.
            if not finding.problems:
                finding = Finding([f"{check.waits_for} did not arrive in time"])
        except OttlaError as error:
            finding = Finding([str(error)])
        if not finding.problems or loop.time() + PAUSE_S >= deadline_s:
            return finding
        await asyncio.sleep(PAUSE_S)


class _CheckAttempt:
    """Runs one check. `waits_for` describes the current step, for the error message after a timeout."""

    def __init__(self, bootstrap: str, nodes: int) -> None:
        self._bootstrap = bootstrap
        self._nodes = nodes
        self.waits_for = f"a response from {bootstrap}"

    async def run_check(self) -> Finding:
        """Run the check. Raises OttlaError."""
        async with Admin(self._bootstrap) as admin:
            cluster = await admin.describe_cluster()
            topics = await admin.topics()
            problems = missing(cluster, topics)
            if len(cluster.brokers) < self._nodes:
                problems.append(f"{len(cluster.brokers)} of {self._nodes} nodes have joined")
            partitions = sum(len(topic.partitions) for topic in topics)
            self.waits_for = "the state of the nodes' logs"
            responses, silent = await describe_log_dirs(admin, with_replicas=True)
            # A fenced node is named already.
            fenced = {broker.node_id for broker in cluster.brokers if broker.fenced}
            damage = damage_in(responses, [node_id for node_id in silent if node_id not in fenced]).problems()
            problems += damage[:DAMAGE_MAX]
            if len(damage) > DAMAGE_MAX:
                problems.append(f"{counted(len(damage) - DAMAGE_MAX, 'more finding')} about damage")
            warnings = [*_stray_logs(stray_logs_in(responses)), *await disk_warnings(admin, responses)]
            if any(topic.uses_object_store for topic in topics):
                self.waits_for = "the state of the backup"
                if (backup := await admin.backup_status()).loss_count:
                    problems += [loss.description for loss in backup.losses[:DAMAGE_MAX]] or backup.problems
                warnings += _store_only(backup)
            warnings += shared_host_warnings(cluster.brokers, placed_partitions(topics))
            warnings += _single_replicas(cluster.brokers, topics) + _low_minimums(topics)
            limits = sorted({reason for response in responses for reason in response.reached_share_limits})
            warnings += [f"new share groups or their partitions are refused, as {reason}" for reason in limits]
            warnings += sorted({warning for response in responses for warning in response.share_warnings})
            if any(broker.max_metadata_level < LEVEL_9 for broker in cluster.brokers):
                warnings.append("scheduled records are not checked until all nodes are upgraded")
            elif not problems:
                # With other problems, their coordinators may be unavailable.
                self.waits_for = "the number of scheduled records"
                problems = _held_records(await admin.count_scheduled())
            if problems:
                return Finding(problems, len(cluster.brokers), partitions, warnings=warnings)
            self.waits_for = "the offsets of the groups"
            warnings += await group_warnings(admin, responses)
            if TOPIC not in {topic.name for topic in topics}:
                self.waits_for = f"the topic {TOPIC}"
                with suppress_codes(ErrorCode.TOPIC_ALREADY_EXISTS):
                    await admin.create_topic(TOPIC, partitions=1, configs={"retention.ms": "3600000"})
        self.waits_for = f"a record that was written to {TOPIC}"
        round_trip_s = await _round_trip(self._bootstrap)
        return Finding([], len(cluster.brokers), partitions, round_trip_s, warnings)


def _held_records(counts: Sequence[ScheduledCount]) -> list[str]:
    """Name the topics whose scheduled records are refused."""
    held = [count for count in counts if count.held]
    return [
        f"{counted(count.held, 'scheduled record is', 'scheduled records are')} held back from {count.topic} "
        f"({count.held_because}): `{list_command(count.topic)}` shows which"
        for count in held[:COMMANDS_MAX]
    ]


def _stray_logs(copies: Sequence[StrayLogCopy]) -> list[str]:
    warnings = []
    if whole := [copy.log.topic for copy in copies if not copy.log.truncated]:
        topics = sorted(set(whole), key=_internal_last)
        warnings.append(
            f"metadata was lost, and the nodes have {counted(len(whole), 'stray log')} of {_name_list(topics)}: "
            f"`ottla stray-logs list` shows them, `{command_line('ottla stray-logs restore {}', topics[0])}`"
            " restores records"
        )
    if truncated := [copy.log.topic for copy in copies if copy.log.truncated]:
        topics = sorted(set(truncated), key=_internal_last)
        warnings.append(
            f"records of {_name_list(topics)} that may have been acknowledged were truncated, and are in "
            f"{counted(len(truncated), 'stray log')}: `ottla stray-logs list` shows them, "
            f"`{command_line('ottla stray-logs restore {} --append', topics[0])}` publishes them again"
        )
    return warnings


def _single_replicas(brokers: Sequence[pb.Broker], topics: Sequence[pb.Topic]) -> list[str]:
    """Warn of the topics with one replica, if there are enough hosts for three."""
    partitions = placed_partitions(topics)
    single = sorted({each.topic for each in partitions if len(each.replicas) == 1}, key=_internal_last)
    if not single or hosts_of(brokers).count(broker.node_id for broker in brokers if not broker.fenced) < 3:
        return []
    reassign = "`ottla topics reassign --replication-factor 3 --wait`, and then for each topic"
    # Without a topic, that command would also change those with another number of replicas.
    if any(len(each.replicas) not in (1, 3) for each in partitions):
        one = command_line("ottla topics reassign {} --replication-factor {} --wait", single[0], "3")
        reassign = f"for each topic `{one}`, and then"
    # Nobody thinks of the internal ones as their topics, so each gets its command.
    internal = [each.name for each in topics if each.internal and each.min_insync_replicas == 1 and each.name in single]
    minimums = _raise_minimums(list(dict.fromkeys([single[0], *internal])))
    return [f"one lost disk would lose records of {_name_list(single)}, with one replica: run {reassign} {minimums}"]


def _low_minimums(topics: Sequence[pb.Topic]) -> list[str]:
    """Warn of the internal topics that have three replicas now, and still the minimum of a cluster of one."""
    low = [
        topic.name
        for topic in topics
        if topic.internal
        and topic.configs.get("min.insync.replicas") == "1"
        and all(len(partition.replicas) >= 3 for partition in topic.partitions)
    ]
    if not low:
        return []
    return [f"a single replica may acknowledge the records of {_name_list(low)}: run {_raise_minimums(low)}"]


def _raise_minimums(topics: Sequence[str]) -> str:
    return ", ".join(
        f"`{command_line('ottla topics alter {} --config {}', topic, 'min.insync.replicas=2')}`"
        for topic in topics[:COMMANDS_MAX]
    )


def _store_only(backup: pb.DescribeBackupResponse) -> list[str]:
    if not (count := backup.store_only_topic_count):
        return []
    topics = _name_list(backup.store_only_topics, count) if backup.store_only_topics else f"{count} of the topics"
    warning = (
        f"the object store has the only copy of some records of {topics}, without tiered storage: a restore without "
        "--keep-in-store brings them to the disks"
    )
    return [warning]


def _internal_last(topic: str) -> tuple[bool, bool, str]:
    """Sort key: the users' topics, the groups' own, and internal ones. The first is the example in a command."""
    return topic.startswith("__"), topic.endswith(topic_names.SUFFIXES), topic


def missing(cluster: pb.DescribeClusterResponse, topics: Sequence[pb.Topic]) -> list[str]:
    """Return the problems of the cluster, the most serious first."""
    problems = []
    full = [broker.node_id for broker in cluster.brokers if broker.disk_full]
    if cluster.controller_id < 0:
        problems.append(NO_CONTROLLER)
    else:
        problems += _rejected_writes(topics, full)
    gone = [broker.node_id for broker in cluster.brokers if broker.fenced]
    if gone:
        problems.append(f"{named_nodes(gone, 'is', 'are')} unavailable")
    if full:
        problems.append(
            f"the disk is full on {named_nodes(full)} (too little space or too few inodes: see df -h and df -i)"
        )
    for broker in cluster.brokers:
        problems += [f"node {broker.node_id} is degraded: {fault.description}" for fault in broker.degradations]
    problems += _clock_problems(cluster.brokers)
    partitions = [
        (f"{topic.name}-{partition.partition}", partition) for topic in topics for partition in topic.partitions
    ]
    leaderless: dict[str, list[str]] = {}
    for name, partition in partitions:
        if partition.leader_id < 0:
            leaderless.setdefault(_remedy(partition, gone), []).append(name)
    behind = [name for name, each in partitions if out_of_sync(each.isr, each.replicas, each.adding_replicas)]
    problems += [f"there is no leader for {_name_list(names)} ({remedy})" for remedy, names in leaderless.items()]
    if behind:
        problems.append(f"a replica is out of sync in {_name_list(behind)}")
    return problems


def _rejected_writes(topics: Sequence[pb.Topic], full_disks: Container[int]) -> list[str]:
    """Name the partitions that have a leader, but reject writes."""
    by_cause: dict[str, list[str]] = {}
    for topic in sorted(topics, key=lambda topic: _internal_last(topic.name)):
        for partition in topic.partitions:
            obstacle = write_obstacle(
                partition.leader_id, partition.isr, partition.replicas, topic.min_insync_replicas, full_disks
            )
            if obstacle not in (None, WriteObstacle.NO_LEADER):
                cause = TOO_FEW_IN_SYNC if obstacle is WriteObstacle.TOO_FEW_IN_SYNC else FULL_DISKS
                by_cause.setdefault(cause, []).append(f"{topic.name}-{partition.partition}")
    return [f"writes with acks=all fail in {_name_list(names)} ({cause})" for cause, names in by_cause.items()]


def _clock_problems(brokers: Sequence[pb.Broker]) -> list[str]:
    problems = []
    wrong = [broker.node_id for broker in brokers if broker.clock_off_ms]
    if len(wrong) > 1 and all(broker.clock_off_ms or broker.fenced for broker in brokers):
        problems.append(
            "no majority of the hosts agrees on the time, so nothing expires by age: compare the clocks of "
            f"{named_nodes(wrong)}, and correct the wrong ones"
        )
    elif wrong:
        problems.append(f"the clock differs from the others' on {named_nodes(wrong)}")
    hosts = hosts_of(brokers)
    serving_hosts = hosts.count(broker.node_id for broker in brokers if not broker.fenced)
    if serving_hosts == 1 < hosts.count(broker.node_id for broker in brokers):
        problems.append(
            "only one host is up, so no majority confirms the time: until another host returns, nothing expires by "
            "age on a node that has restarted or whose clock was set"
        )
    return problems


def _remedy(partition: pb.Partition, down: Container[int]) -> str:
    """Say what a partition without a leader waits for."""
    live = [str(replica) for replica in partition.elr if replica not in down]
    if len(live) == 1 < len(partition.elr):
        others = " or ".join(str(replica) for replica in partition.elr if replica in down)
        return f"node {live[0]} has restarted: waiting up to eligible.leader.wait.ms for node {others}, to compare logs"
    if live:
        return f"the controller compares the logs of its replicas, and needs a readable one on node {' or '.join(live)}"
    if complete := [*partition.isr, *partition.elr]:
        return f"waiting for node {' or '.join(map(str, complete))}, which has all records"
    if absent := [str(replica) for replica in partition.replicas if replica in down]:
        return f"every replica may lack records: waiting for node {' and '.join(absent)}, which may have the most"
    return "every replica may lack records: it needs `ottla topics elect --unclean`"


def _name_list(names: Sequence[str], count: int = 0) -> str:
    more = (count or len(names)) - MAX_NAMES_SHOWN
    return ", ".join(names[:MAX_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


async def _round_trip(bootstrap: str) -> float:
    """Write a record and read it. Return the seconds that this took."""
    value = uuid.uuid4().bytes
    async with Producer(bootstrap, delivery_timeout_s=DELIVERY_S) as producer, Consumer(bootstrap) as consumer:
        began_s = time.perf_counter()
        written = await producer.send_and_wait(TOPIC, value, partition=0)
        consumer.assign([(TOPIC, 0)], start=written.offset)
        while True:
            for record in await consumer.poll(1.0):
                if record.value == value:
                    return time.perf_counter() - began_s
