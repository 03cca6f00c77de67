"""The sizes of topics, for `ottla topics list --long` and `ottla topics describe`."""

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from ottla.cli import runner
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.common.wording import human_size, named_nodes
from ottla.errors import OttlaError


class TopicSize(msgspec.Struct):
    """The size of a topic. `records` and `bytes` are None if a node with the data does not respond."""

    topic: str
    partitions: int
    replicas: int
    records: int | None
    """The offsets in the leaders' logs; compaction may have deleted some."""
    bytes: int | None
    """The bytes of all replicas."""


def topic_sizes(bootstrap: str, *, exclude_internal: bool) -> list[TopicSize]:
    """Return the sizes of all topics by name, from the replicas of every node."""

    async def work(admin: Admin) -> list[TopicSize]:
        topics = [topic for topic in await admin.topics() if not (exclude_internal and topic.internal)]
        logs, silent = await _logs(admin)
        if silent:
            echo(f"ottla: no response from {named_nodes(silent)}: some sizes are unknown", err=True)
        return [_size(topic, logs.get(topic.name, []), silent) for topic in topics]

    return runner.ask_admin(bootstrap, work)


async def _logs(admin: Admin) -> tuple[dict[str, list[Any]], list[int]]:
    """Return the logs of all nodes by topic, and the nodes that do not respond."""
    logs: dict[str, list[Any]] = {}
    silent = []
    for broker in (await admin.describe_cluster()).brokers:
        try:
            log_dir = await admin.log_dir(broker.node_id)
        except OttlaError:
            silent.append(broker.node_id)
            continue
        for log in log_dir.replicas:
            logs.setdefault(log.topic, []).append(log)
    return logs, silent


def _size(topic: Any, logs: Iterable[Any], silent: Sequence[int]) -> TopicSize:
    logs = list(logs)
    led = [log for log in logs if log.leads]
    whole = not any(node in silent for part in topic.partitions for node in part.replicas)
    return TopicSize(
        topic=topic.name,
        partitions=len(topic.partitions),
        replicas=max((len(partition.replicas) for partition in topic.partitions), default=0),
        records=sum(log.log_end_offset - log.log_start_offset for log in led)
        if len(led) == len(topic.partitions)
        else None,
        bytes=sum(log.size_bytes for log in logs) if whole else None,
    )


def table(sizes: Iterable[TopicSize]) -> tuple[list[str], list[list[object]]]:
    """Return the headings and rows."""
    return ["TOPIC", "PARTITIONS", "REPLICAS", "RECORDS", "SIZE"], [
        [
            size.topic,
            size.partitions,
            size.replicas,
            size.records,
            None if size.bytes is None else human_size(size.bytes),
        ]
        for size in sizes
    ]


class PartitionStorage(msgspec.Struct):
    """Where the records of a partition are, as its leader reports it in `ReplicaLog`."""

    size_bytes: int
    remote_bytes: int
    local_start_offset: int
    uploaded_offset: int
    obstacle: str


StorageByPartition = dict[tuple[str, int], PartitionStorage]


async def partition_storage(admin: Admin, topics: Sequence[Any]) -> StorageByPartition:
    """Ask the leaders of these topics. The partitions of a leader that does not answer are left out."""
    storage = {}
    for node_id in sorted({partition.leader_id for topic in topics for partition in topic.partitions} - {-1}):
        try:
            logs = (await admin.log_dir(node_id, [topics[0].name] if len(topics) == 1 else [])).replicas
        except OttlaError as error:
            echo(f"ottla: the sizes on node {node_id} are unknown: {error}", err=True)
            continue
        for log in logs:
            if log.leads:
                storage[log.topic, log.partition] = msgspec.convert(log, PartitionStorage, from_attributes=True)
    return storage
