"""`ottla kafka-reassign-partitions`: moves partitions as described in a file."""

import argparse
import itertools
import json
import random
from collections.abc import Collection
from pathlib import Path
from typing import Any

import typer

from ottla.cli.kafka.options import IGNORED, one_of, parser, perform
from ottla.cli.kafka.partitions import named, partitions_file
from ottla.cli.terminal import echo

Partition = tuple[str, int]


def kafka_reassign_partitions(context: typer.Context) -> None:
    """Move partitions to other brokers."""
    made = parser("kafka-reassign-partitions", "Move partitions to other brokers.", old_names=())
    one_of(made, "execute", "verify", "list", "cancel", "generate")
    made.add_argument("--reassignment-json-file", type=partitions_file, metavar="FILE")
    made.add_argument("--topics-to-move-json-file", type=_topics_file, metavar="FILE")
    made.add_argument("--broker-list", dest="brokers", type=_ids, metavar="1,2,3")
    made.add_argument(
        "--throttle",
        type=int,
        metavar="BYTES",
        help="With --execute: bytes per second on each broker. --verify removes it after the moves.",
    )
    made.add_argument("--additional", action="store_true", help=IGNORED)
    made.add_argument("--disable-rack-aware", action="store_true", help=IGNORED)
    made.add_argument("--preserve-throttles", action="store_true", help="--verify keeps the throttles.")
    made.add_argument("--timeout", type=int, help=IGNORED)
    asked = made.parse_args(context.args)
    if asked.throttle is not None and (asked.throttle < 1 or not asked.execute):
        made.error("--throttle needs --execute and at least 1 byte per second")
    if asked.generate and not (asked.topics_to_move_json_file and asked.brokers):
        made.error("--generate requires --topics-to-move-json-file and --broker-list")
    if not (asked.list or asked.generate) and asked.reassignment_json_file is None:
        made.error("--reassignment-json-file is needed")
    work = next(
        each
        for name, each in (
            ("execute", _execute),
            ("verify", _verify),
            ("list", _list),
            ("cancel", _cancel),
            ("generate", _generate),
        )
        if getattr(asked, name)
    )

    async def connected(listeners: str) -> int:
        from ottla.client.admin import Admin

        async with Admin(listeners) as admin:
            return await work(admin, asked)

    perform(asked, connected)


def _ids(text: str) -> list[int]:
    return [int(each) for each in text.split(",")]


def _topics_file(path: str) -> list[str]:
    try:
        return [str(each["topic"]) for each in json.loads(Path(path).read_text("utf-8-sig"))["topics"]]
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise argparse.ArgumentTypeError(f"{path} cannot be read: {error}") from error


def _target_replicas(asked: argparse.Namespace) -> dict[Partition, list[int]]:
    return {
        (each["topic"], each["partition"]): [int(one) for one in each.get("replicas", ())]
        for each in asked.reassignment_json_file
    }


async def _replicas(admin: Any, topics: set[str]) -> dict[Partition, list[int]]:
    return {
        (topic.name, each.partition): list(each.replicas)
        for topic in await admin.topics(sorted(topics))
        for each in topic.partitions
    }


def _as_file(replicas: dict[Partition, list[int]]) -> str:
    partitions = [
        {"topic": topic, "partition": partition, "replicas": ids}
        for (topic, partition), ids in sorted(replicas.items())
    ]
    return json.dumps({"version": 1, "partitions": partitions}, separators=(",", ":"))


async def _execute(admin: Any, asked: argparse.Namespace) -> int:
    from ottla.client.maintenance.throttles import throttle

    moves = _target_replicas(asked)
    now = await _replicas(admin, {topic for topic, _ in moves})
    before = {where: now[where] for where in moves if where in now}
    echo(f"Current partition replica assignment\n\n{_as_file(before)}\n")
    echo("Save this to use as the --reassignment-json-file option during rollback")
    if asked.throttle is not None:
        echo("Run --verify until the moves are complete, to remove the throttle.")
        await throttle(admin, before, moves, asked.throttle)
        echo(f"The inter-broker throttle limit was set to {asked.throttle} B/s")
    answers = await admin.reassign_many(moves)
    refused = [each for each in answers if each.HasField("error")]
    for each in refused:
        echo(f"{each.topic}-{each.partition}: {each.error.message}", err=True)
    begun = [(each.topic, each.partition) for each in answers if not each.HasField("error")]
    if begun:
        echo(f"Successfully started partition reassignments for {named(begun)}")
    return int(bool(refused))


async def _verify(admin: Any, asked: argparse.Namespace) -> int:
    from ottla.client.maintenance.throttles import unthrottle

    moves = _target_replicas(asked)
    under_way = {(each.topic, each.partition) for each in await admin.reassignments()}
    now = await _replicas(admin, {topic for topic, _ in moves})
    echo("Status of partition reassignment:")
    for where, replicas in moves.items():
        if where in under_way:
            says = f"Reassignment of partition {named([where])} is still in progress."
        elif now.get(where) == replicas:
            says = f"Reassignment of partition {named([where])} is completed."
        else:
            says = (
                f"There is no active reassignment of partition {named([where])}, but replica set is "
                f"{_listed(now.get(where, []))} rather than {_listed(replicas)}."
            )
        echo(says)
    if not under_way and not asked.preserve_throttles:
        topics = sorted({topic for topic, _ in moves})
        brokers = await unthrottle(admin, topics)
        echo(f"\nClearing broker-level throttles on {_with_noun('broker', brokers)}")
        echo(f"Clearing topic-level throttles on {_with_noun('topic', topics)}")
    return 0


def _with_noun(noun: str, names: Collection[object]) -> str:
    return f"{noun}{'' if len(names) == 1 else 's'} {','.join(map(str, names))}"


def _listed(ids: list[int]) -> str:
    return ",".join(map(str, ids))


async def _list(admin: Any, _: argparse.Namespace) -> int:
    found = await admin.reassignments()
    echo("Current partition reassignments:" if found else "No partition reassignments found.")
    for each in found:
        parts = [f"{each.topic}-{each.partition}: replicas: {_listed(each.replicas)}."]
        parts += [f"adding: {_listed(each.adding_replicas)}."] if each.adding_replicas else []
        parts += [f"removing: {_listed(each.removing_replicas)}."] if each.removing_replicas else []
        echo(" ".join(parts))
    return 0


async def _cancel(admin: Any, asked: argparse.Namespace) -> int:
    under_way = {(each.topic, each.partition) for each in await admin.reassignments()}
    chosen = [where for where in _target_replicas(asked) if where in under_way]
    if not chosen:
        echo("None of the specified partition reassignments are active.")
        return 0
    await admin.reassign_many(dict.fromkeys(chosen, ()))
    echo(f"Successfully cancelled partition reassignments for: {named(chosen)}")
    return 0


async def _generate(admin: Any, asked: argparse.Namespace) -> int:
    """Propose replicas in round-robin order of the hosts and of their brokers, starting at a random host."""
    from ottla.client.maintenance.shared_hosts import hosts_of

    now = await _replicas(admin, set(asked.topics_to_move_json_file))
    brokers = asked.brokers
    most = max(map(len, now.values()))
    if most > len(brokers):
        echo(f"{most} replicas need at least as many brokers; --broker-list has {len(brokers)}", err=True)
        return 1
    hosts = hosts_of((await admin.describe_cluster()).brokers)
    turns = [
        itertools.cycle([broker for broker in brokers if hosts.of(broker) == host])
        for host in dict.fromkeys(map(hosts.of, brokers))
    ]
    if most > len(turns):
        echo(f"{most} replicas need at least as many hosts; --broker-list has brokers on {len(turns)}", err=True)
        return 1
    first = random.randrange(len(turns))
    proposed = {
        where: [next(turns[(first + number + each) % len(turns)]) for each in range(len(now[where]))]
        for number, where in enumerate(sorted(now))
    }
    echo(f"Current partition replica assignment\n{_as_file(now)}\n")
    echo(f"Proposed partition reassignment configuration\n{_as_file(proposed)}")
    return 0
