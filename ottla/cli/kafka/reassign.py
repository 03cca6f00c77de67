"""`ottla kafka-reassign-partitions`: moves partitions as described in a file."""

import argparse
import itertools
import json
import random
from collections.abc import Collection
from typing import Any

import typer

from ottla.cli.kafka.options import IGNORED, administer, json_file, one_of, tool_parser
from ottla.cli.kafka.partitions import named, partitions_file
from ottla.cli.reports import id_list
from ottla.cli.terminal import echo

Partition = tuple[str, int]


def kafka_reassign_partitions(context: typer.Context) -> None:
    """Move partitions to other brokers."""
    parser = tool_parser("kafka-reassign-partitions", "Move partitions to other brokers.", old_names=())
    one_of(parser, "execute", "verify", "list", "cancel", "generate")
    parser.add_argument("--reassignment-json-file", type=partitions_file, metavar="FILE")
    parser.add_argument("--topics-to-move-json-file", type=_topics_file, metavar="FILE")
    parser.add_argument("--broker-list", dest="brokers", type=_ids, metavar="1,2,3")
    parser.add_argument(
        "--throttle",
        type=int,
        metavar="BYTES",
        help="With --execute: bytes per second on each broker. --verify removes it after the moves.",
    )
    parser.add_argument("--additional", action="store_true", help=IGNORED)
    parser.add_argument("--disable-rack-aware", action="store_true", help=IGNORED)
    parser.add_argument("--preserve-throttles", action="store_true", help="--verify keeps the throttles.")
    parser.add_argument("--timeout", type=int, help=IGNORED)
    args = parser.parse_args(context.args)
    if args.throttle is not None and (args.throttle < 1 or not args.execute):
        parser.error("--throttle needs --execute and at least 1 byte per second")
    if args.generate and not (args.topics_to_move_json_file and args.brokers):
        parser.error("--generate requires --topics-to-move-json-file and --broker-list")
    if not (args.list or args.generate) and args.reassignment_json_file is None:
        parser.error("--reassignment-json-file is needed")
    actions = {"execute": _execute, "verify": _verify, "list": _list, "cancel": _cancel, "generate": _generate}
    work = next(action for name, action in actions.items() if getattr(args, name))
    administer(args, lambda admin: work(admin, args))


def _ids(text: str) -> list[int]:
    return [int(node_id) for node_id in text.split(",")]


def _topics_file(path: str) -> list[str]:
    try:
        return [str(entry["topic"]) for entry in json_file(path)["topics"]]
    except (OverflowError, ValueError, KeyError, TypeError) as error:
        raise argparse.ArgumentTypeError(f"{path} cannot be read: {error}") from error


def _target_replicas(args: argparse.Namespace) -> dict[Partition, list[int]]:
    return {
        (entry["topic"], entry["partition"]): [int(node_id) for node_id in entry.get("replicas", ())]
        for entry in args.reassignment_json_file
    }


async def _replicas(admin: Any, topics: set[str]) -> dict[Partition, list[int]]:
    return {
        (topic.name, partition.partition): list(partition.replicas)
        for topic in await admin.topics(sorted(topics))
        for partition in topic.partitions
    }


def _as_file(replicas: dict[Partition, list[int]]) -> str:
    partitions = [
        {"topic": topic, "partition": partition, "replicas": ids}
        for (topic, partition), ids in sorted(replicas.items())
    ]
    return json.dumps({"version": 1, "partitions": partitions}, separators=(",", ":"))


async def _execute(admin: Any, args: argparse.Namespace) -> int:
    from ottla.client.maintenance.throttles import throttle

    moves = _target_replicas(args)
    current = await _replicas(admin, {topic for topic, _ in moves})
    before = {topic_partition: current[topic_partition] for topic_partition in moves if topic_partition in current}
    echo(f"Current partition replica assignment\n\n{_as_file(before)}\n")
    echo("Save this to use as the --reassignment-json-file option during rollback")
    if args.throttle is not None:
        echo("Run --verify until the moves are complete, to remove the throttle.")
        await throttle(admin, before, moves, args.throttle)
        echo(f"The inter-broker throttle limit was set to {args.throttle} B/s")
    responses = await admin.reassign_many(moves)
    refused = [response for response in responses if response.HasField("error")]
    for response in refused:
        echo(f"{response.topic}-{response.partition}: {response.error.message}", err=True)
    begun = [(response.topic, response.partition) for response in responses if not response.HasField("error")]
    if begun:
        echo(f"Successfully started partition reassignments for {named(begun)}")
    return int(bool(refused))


async def _verify(admin: Any, args: argparse.Namespace) -> int:
    from ottla.client.maintenance.throttles import unthrottle

    moves = _target_replicas(args)
    under_way = {(move.topic, move.partition) for move in await admin.reassignments()}
    current = await _replicas(admin, {topic for topic, _ in moves})
    echo("Status of partition reassignment:")
    for topic_partition, replicas in moves.items():
        if topic_partition in under_way:
            status = f"Reassignment of partition {named([topic_partition])} is still in progress."
        elif current.get(topic_partition) == replicas:
            status = f"Reassignment of partition {named([topic_partition])} is completed."
        else:
            status = (
                f"There is no active reassignment of partition {named([topic_partition])}, but replica set is "
                f"{id_list(current.get(topic_partition, []))} rather than {id_list(replicas)}."
            )
        echo(status)
    if not under_way and not args.preserve_throttles:
        topics = sorted({topic for topic, _ in moves})
        brokers = await unthrottle(admin, topics)
        echo(f"\nClearing broker-level throttles on {_with_noun('broker', brokers)}")
        echo(f"Clearing topic-level throttles on {_with_noun('topic', topics)}")
    return 0


def _with_noun(noun: str, names: Collection[object]) -> str:
    return f"{noun}{'' if len(names) == 1 else 's'} {','.join(map(str, names))}"


async def _list(admin: Any, _: argparse.Namespace) -> int:
    moves = await admin.reassignments()
    echo("Current partition reassignments:" if moves else "No partition reassignments found.")
    for move in moves:
        parts = [f"{move.topic}-{move.partition}: replicas: {id_list(move.replicas)}."]
        parts += [f"adding: {id_list(move.adding_replicas)}."] if move.adding_replicas else []
        parts += [f"removing: {id_list(move.removing_replicas)}."] if move.removing_replicas else []
        echo(" ".join(parts))
    return 0


async def _cancel(admin: Any, args: argparse.Namespace) -> int:
    under_way = {(move.topic, move.partition) for move in await admin.reassignments()}
    chosen = [topic_partition for topic_partition in _target_replicas(args) if topic_partition in under_way]
    if not chosen:
        echo("None of the specified partition reassignments are active.")
        return 0
    await admin.reassign_many(dict.fromkeys(chosen, ()))
    echo(f"Successfully cancelled partition reassignments for: {named(chosen)}")
    return 0


async def _generate(admin: Any, args: argparse.Namespace) -> int:
    """Propose replicas in round-robin order of the hosts and of their brokers, starting at a random host."""
    from ottla.client.maintenance.shared_hosts import hosts_of

    current = await _replicas(admin, set(args.topics_to_move_json_file))
    brokers = args.brokers
    replicas_max = max(map(len, current.values()))
    if replicas_max > len(brokers):
        echo(f"{replicas_max} replicas need at least as many brokers; --broker-list has {len(brokers)}", err=True)
        return 1
    hosts = hosts_of((await admin.describe_cluster()).brokers)
    turns = [
        itertools.cycle([broker for broker in brokers if hosts.of(broker) == host])
        for host in dict.fromkeys(map(hosts.of, brokers))
    ]
    if replicas_max > len(turns):
        echo(
            f"{replicas_max} replicas need at least as many hosts; --broker-list has brokers on {len(turns)}", err=True
        )
        return 1
    first = random.randrange(len(turns))
    proposed = {
        topic_partition: [
            next(turns[(first + number + index) % len(turns)]) for index in range(len(current[topic_partition]))
        ]
        for number, topic_partition in enumerate(sorted(current))
    }
    echo(f"Current partition replica assignment\n{_as_file(current)}\n")
    echo(f"Proposed partition reassignment configuration\n{_as_file(proposed)}")
    return 0
