"""`ottla kafka-topics` and `ottla kafka-get-offsets`: manage topics and look up offsets."""

import argparse
import re
from typing import Any
from uuid import UUID

import typer

from ottla.cli.kafka.options import administer, one_of, properties, tool_parser
from ottla.cli.reports import id_list
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.errors import BrokerError
from ottla.client.offsets import OffsetSpec
from ottla.common.health_rules import out_of_sync
from ottla.errors import ErrorCode
from ottla.v1 import admin_pb2 as pb
from ottla.wire.primitives import uuid_text


def kafka_topics(context: typer.Context) -> None:
    """Create, list, describe, alter and delete topics."""
    parser = tool_parser("kafka-topics", "Create, list, describe, alter and delete topics.")
    one_of(parser, "list", "describe", "create", "alter", "delete")
    parser.add_argument("--topic", help="A name, or a pattern with --list, --describe and --delete.")
    parser.add_argument("--topic-id")
    parser.add_argument("--partitions", type=int)
    parser.add_argument("--replication-factor", type=int)
    parser.add_argument("--replica-assignment", default="")
    parser.add_argument("--config", action="append", metavar="KEY=VALUE")
    parser.add_argument("--delete-config", action="append", metavar="KEY")
    for flag in (
        "under-replicated-partitions",
        "unavailable-partitions",
        "under-min-isr-partitions",
        "at-min-isr-partitions",
        "topics-with-overrides",
        "exclude-internal",
        "if-exists",
        "if-not-exists",
    ):
        parser.add_argument(f"--{flag}", action="store_true")
    parser.add_argument("--partition-size-limit-per-response", type=int)
    args = parser.parse_args(context.args)
    if (args.create or args.alter or args.delete) and not args.topic:
        parser.error("--topic is needed")
    if args.alter and args.partitions is None:
        parser.error("--alter needs --partitions; use kafka-configs to change settings")
    if args.partitions is not None and args.partitions < 1:
        parser.error("The partitions must be greater than 0")
    if args.replication_factor is not None and not 1 <= args.replication_factor <= 32767:
        parser.error("The replication factor must be between 1 and 32767 inclusive")
    administer(args, lambda admin: _topics(admin, args))


async def _topics(admin: Admin, args: argparse.Namespace) -> int:
    if args.create:
        try:
            await admin.create_topic(
                args.topic,
                partitions=args.partitions or -1,
                replication_factor=args.replication_factor or -1,
                configs=properties(args.config),
                assignments=[
                    [int(node) for node in part.split(":")] for part in args.replica_assignment.split(",") if part
                ],
            )
        except BrokerError as error:
            if not (args.if_not_exists and error.code == ErrorCode.TOPIC_ALREADY_EXISTS):
                raise
        else:
            echo(f"Created topic {args.topic}.")
        return 0
    topics = [topic for topic in await admin.topics() if _chosen(topic, args)]
    if not topics and (args.topic or args.topic_id) and not args.list:
        if args.if_exists:
            return 0
        echo(
            f"Error while executing topic command : Topic '{args.topic or args.topic_id}' does not exist as expected",
            err=True,
        )
        return 1
    for topic in sorted(topics, key=lambda topic: topic.name):
        if args.list:
            echo(topic.name)
        elif args.delete:
            await admin.delete_topic(topic.name)
        elif args.alter:
            await admin.create_partitions(topic.name, args.partitions, move_keys=True)
        else:
            await _describe(admin, topic, args)
    return 0


def _chosen(topic: Any, args: argparse.Namespace) -> bool:
    if args.exclude_internal and topic.internal:
        return False
    if args.topic_id:
        return bool(uuid_text(UUID(topic.topic_id)) == args.topic_id)
    return args.topic is None or bool(re.fullmatch(args.topic, topic.name))


async def _describe(admin: Admin, topic: Any, args: argparse.Namespace) -> None:
    configs = {entry.name: entry for entry in await admin.topic_configs(topic.name)}
    minimum = int(configs["min.insync.replicas"].value)
    shown = [partition for partition in topic.partitions if _matches_filters(partition, args, minimum)]
    filtered = (
        args.under_replicated_partitions
        or args.unavailable_partitions
        or args.under_min_isr_partitions
        or args.at_min_isr_partitions
    )
    if args.topics_with_overrides and not topic.configs:
        return
    if not filtered:
        replicas = len(topic.partitions[0].replicas) if topic.partitions else 0
        settings = ",".join(f"{key}={entry.value}" for key, entry in sorted(configs.items()) if _is_set(entry))
        topic_id = uuid_text(UUID(topic.topic_id))
        echo(
            f"Topic: {topic.name}\tTopicId: {topic_id}\tPartitionCount: {len(topic.partitions)}\t"
            f"ReplicationFactor: {replicas}\tConfigs: {settings}"
        )
    if args.topics_with_overrides:
        return
    for partition in shown:
        leader = partition.leader_id if partition.leader_id >= 0 else "none"
        echo(
            f"\tTopic: {topic.name}\tPartition: {partition.partition}\tLeader: {leader}\t"
            f"Replicas: {id_list(partition.replicas)}\t"
            f"Isr: {id_list(partition.isr)}\tElr: {id_list(partition.elr)}\tLastKnownElr: "
        )


def _is_set(entry: Any) -> bool:
    """Return whether the value was set at runtime, for the topic or the cluster."""
    return entry.source in (pb.CONFIG_SOURCE_TOPIC, pb.CONFIG_SOURCE_BROKER, pb.CONFIG_SOURCE_CLUSTER)


def _matches_filters(partition: Any, args: argparse.Namespace, minimum: int) -> bool:
    in_sync, minimum = len(partition.isr), min(minimum, len(partition.replicas))
    matches = True
    if args.under_replicated_partitions:
        matches = bool(out_of_sync(partition.isr, partition.replicas, partition.adding_replicas))
    elif args.unavailable_partitions:
        matches = partition.leader_id < 0
    elif args.under_min_isr_partitions:
        matches = in_sync < minimum
    elif args.at_min_isr_partitions:
        matches = in_sync == minimum
    return matches


def kafka_get_offsets(context: typer.Context) -> None:
    """Show offsets of partitions."""
    parser = tool_parser("kafka-get-offsets", "Show offsets of partitions.")
    parser.add_argument("--topic", help="A pattern.")
    parser.add_argument("--topic-partitions", help="PATTERN:0,PATTERN:2-5,...")
    parser.add_argument("--partitions", help="0,1,2")
    parser.add_argument("--time", default="latest", help="latest, earliest, max-timestamp or milliseconds.")
    parser.add_argument("--exclude-internal-topics", action="store_true")
    args = parser.parse_args(context.args)
    if args.topic_partitions and (args.topic or args.partitions):
        parser.error("--topic-partitions cannot be combined with other filters")
    try:
        spec, rules = _spec(args.time), _rules(args)
    except ValueError as error:
        parser.error(str(error))
    administer(args, lambda admin: _offsets(admin, args, spec, rules))


Rule = tuple[str, range | None]


def _rules(args: argparse.Namespace) -> list[Rule]:
    if args.topic_partitions:
        rules: list[Rule] = []
        for part in args.topic_partitions.split(","):
            topic, _, numbers = part.partition(":")
            rules.append((topic or ".*", _numbers(numbers)))
        return rules
    topic = args.topic or ".*"
    if not args.partitions:
        return [(topic, None)]
    return [(topic, _numbers(text)) for text in args.partitions.split(",")]


def _numbers(text: str) -> range | None:
    """Parse `3`, or `2-5`, which excludes 5 as in Kafka."""
    if not text:
        return None
    low, dash, high = text.partition("-")
    if not dash:
        return range(int(low), int(low) + 1)
    return range(int(low or 0), int(high) if high else 2**31)


def _spec(text: str) -> Any:
    named = {
        **dict.fromkeys(("latest", "-1"), OffsetSpec.LATEST),
        **dict.fromkeys(("earliest", "-2"), OffsetSpec.EARLIEST),
        **dict.fromkeys(("max-timestamp", "-3"), OffsetSpec.MAX_TIMESTAMP),
    }
    if text in named:
        return named[text]
    try:
        return int(text)
    except ValueError:
        raise ValueError(
            f"Malformed time argument {text}. Please use -1 or latest / -2 or earliest / -3 or max-timestamp, or a "
            f"specified long format timestamp"
        ) from None


async def _offsets(admin: Admin, args: argparse.Namespace, spec: Any, rules: list[Rule]) -> int:
    partitions = [
        (topic.name, partition.partition)
        for topic in await admin.topics()
        if not (args.exclude_internal_topics and topic.internal)
        for partition in topic.partitions
        if partition.leader_id >= 0 and _matches(topic.name, partition.partition, rules)
    ]
    if not partitions:
        echo("Could not match any topic-partitions with the specified filters", err=True)
        return 1
    offsets = await admin.offsets(dict.fromkeys(partitions, spec))
    for topic_name, partition in sorted(offsets):
        offset = offsets[topic_name, partition].offset
        # Like Kafka, print no line for a partition without a record at or after that time.
        if offset >= 0:
            echo(f"{topic_name}:{partition}:{offset}")
    return 0


def _matches(topic: str, partition: int, rules: list[Rule]) -> bool:
    return any(re.fullmatch(name, topic) and (numbers is None or partition in numbers) for name, numbers in rules)
