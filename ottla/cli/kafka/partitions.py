"""`ottla kafka-delete-records` and `ottla kafka-leader-election`, which read partitions from a file."""

import argparse
import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import typer

from ottla.cli.kafka.options import parser, perform
from ottla.cli.terminal import echo

NAMES = "A JSON file: {0}"
ELECTED = "Successfully completed leader election ({0}) for partitions "
LEADS_ALREADY = "Valid replica already elected for partitions "


def partitions_file(path: str) -> list[dict[str, Any]]:
    """Parse a file like {"partitions": [{"topic": "t", "partition": 0, ...}]}, for argparse. Raises
    ArgumentTypeError.
    """
    try:
        found = json.loads(Path(path).read_text("utf-8-sig"))
        entries = found["partitions"]
        for each in entries:
            each["topic"], each["partition"] = str(each["topic"]), int(each["partition"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise argparse.ArgumentTypeError(f"{path} cannot be read: {type(error).__name__}: {error}") from error
    return list(entries)


def named(partitions: Iterable[tuple[str, int]]) -> str:
    """Format partitions as Kafka's tools do."""
    return ", ".join(f"{topic}-{partition}" for topic, partition in partitions)


def kafka_delete_records(context: typer.Context) -> None:
    """Delete the records before an offset."""
    made = parser("kafka-delete-records", "Delete the records before an offset.")
    made.add_argument(
        "--offset-json-file",
        required=True,
        type=partitions_file,
        metavar="FILE",
        help=NAMES.format('{"partitions": [{"topic": "t", "partition": 0, "offset": 7}]}'),
    )
    asked = made.parse_args(context.args)
    entries = asked.offset_json_file
    if not all(isinstance(each.get("offset"), int) for each in entries):
        made.error("each partition needs an offset, before which records are deleted; -1: all")

    async def work(listeners: str) -> int:
        from ottla.client.admin import Admin
        from ottla.errors import OttlaError

        echo("Executing records delete operation\nRecords delete operation completed:")
        async with Admin(listeners) as admin:
            for each in entries:
                topic, partition = each["topic"], each["partition"]
                try:
                    start = await admin.delete_records(topic, partition, each["offset"])
                except OttlaError as error:
                    echo(f"partition: {topic}-{partition}\terror: {error}")
                else:
                    echo(f"partition: {topic}-{partition}\tlow_watermark: {start}")
        return 0

    perform(asked, work)


def kafka_leader_election(context: typer.Context) -> None:
    """Elect preferred or unclean leaders."""
    made = parser("kafka-leader-election", "Elect leaders.", "--admin.config")
    made.add_argument("--election-type", required=True, type=str.upper, choices=["PREFERRED", "UNCLEAN"])
    which = made.add_mutually_exclusive_group(required=True)
    which.add_argument("--all-topic-partitions", action="store_true")
    which.add_argument(
        "--path-to-json-file",
        type=partitions_file,
        metavar="FILE",
        help=NAMES.format('{"partitions": [{"topic": "t", "partition": 0}]}'),
    )
    which.add_argument("--topic")
    made.add_argument("--partition", type=int)
    asked = made.parse_args(context.args)
    if (asked.topic is None) != (asked.partition is None):
        made.error("--topic and --partition must be used together")
    wanted = [(each["topic"], each["partition"]) for each in asked.path_to_json_file or ()]
    if asked.topic is not None:
        wanted = [(asked.topic, asked.partition)]

    async def work(listeners: str) -> int:
        from ottla.client.admin import Admin
        from ottla.errors import ErrorCode

        async with Admin(listeners) as admin:
            found = await admin.elect_leaders(wanted, unclean=asked.election_type == "UNCLEAN")
        done, needless = [], []
        failed = 0
        for each in found:
            where = each.topic, each.partition
            if not each.HasField("error"):
                done.append(where)
            elif int(each.error.code) == ErrorCode.ELECTION_NOT_NEEDED:
                needless.append(where)
            else:
                failed += 1
                echo(f"Error completing leader election for {named([where])}: {each.error.message}", err=True)
        if done:
            echo(ELECTED.format(asked.election_type) + named(done))
        if needless and wanted:
            echo(LEADS_ALREADY + named(needless))
        return int(failed > 0)

    perform(asked, work)
