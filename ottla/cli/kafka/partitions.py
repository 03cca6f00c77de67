"""`ottla kafka-delete-records` and `ottla kafka-leader-election`, which read partitions from a file."""

import argparse
from collections.abc import Iterable
from typing import Any

import typer

from ottla.cli.kafka.options import administer, json_file, tool_parser
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.errors import ErrorCode

NAMES = "A JSON file: {0}"
ELECTED = "Successfully completed leader election ({0}) for partitions "
LEADS_ALREADY = "Valid replica already elected for partitions "


def partitions_file(path: str) -> list[dict[str, Any]]:
    """Parse a file like {"partitions": [{"topic": "t", "partition": 0, ...}]}, for argparse. Raises
    ArgumentTypeError.
    """
    try:
        document = json_file(path)
        entries = document["partitions"]
        for entry in entries:
            entry["topic"], entry["partition"] = str(entry["topic"]), int(entry["partition"])
    except (OverflowError, ValueError, KeyError, TypeError) as error:
        raise argparse.ArgumentTypeError(f"{path} cannot be read: {type(error).__name__}: {error}") from error
    return list(entries)


def named(partitions: Iterable[tuple[str, int]]) -> str:
    """Format partitions as Kafka's tools do."""
    return ", ".join(f"{topic}-{partition}" for topic, partition in partitions)


def kafka_delete_records(context: typer.Context) -> None:
    """Delete the records before an offset."""
    parser = tool_parser("kafka-delete-records", "Delete the records before an offset.")
    parser.add_argument(
        "--offset-json-file",
        required=True,
        type=partitions_file,
        metavar="FILE",
        help=NAMES.format('{"partitions": [{"topic": "t", "partition": 0, "offset": 7}]}'),
    )
    args = parser.parse_args(context.args)
    entries = args.offset_json_file
    if not all(isinstance(entry.get("offset"), int) and entry["offset"] >= -1 for entry in entries):
        parser.error("each partition needs an offset, before which records are deleted; -1: all")

    async def work(admin: Admin) -> None:
        echo("Executing records delete operation\nRecords delete operation completed:")
        offsets = {(entry["topic"], entry["partition"]): entry["offset"] for entry in entries}
        for done in await admin.delete_records_many(offsets):
            failed = done.HasField("error")
            outcome = f"error: {done.error.message}" if failed else f"low_watermark: {done.log_start_offset}"
            echo(f"partition: {done.topic}-{done.partition}\t{outcome}")

    administer(args, work)


def kafka_leader_election(context: typer.Context) -> None:
    """Elect preferred or unclean leaders."""
    parser = tool_parser("kafka-leader-election", "Elect leaders.", "--admin.config")
    parser.add_argument("--election-type", required=True, type=str.upper, choices=["PREFERRED", "UNCLEAN"])
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("--all-topic-partitions", action="store_true")
    which.add_argument(
        "--path-to-json-file",
        type=partitions_file,
        metavar="FILE",
        help=NAMES.format('{"partitions": [{"topic": "t", "partition": 0}]}'),
    )
    which.add_argument("--topic")
    parser.add_argument("--partition", type=int)
    args = parser.parse_args(context.args)
    if (args.topic is None) != (args.partition is None):
        parser.error("--topic and --partition must be used together")
    if args.path_to_json_file == []:
        # A request without partitions would elect in all of them, and an unclean election loses records.
        parser.error("--path-to-json-file names no partition; --all-topic-partitions selects all")
    partitions = [(entry["topic"], entry["partition"]) for entry in args.path_to_json_file or ()]
    if args.topic is not None:
        partitions = [(args.topic, args.partition)]

    async def work(admin: Admin) -> int:
        elections = await admin.elect_leaders(partitions, unclean=args.election_type == "UNCLEAN")
        done, needless = [], []
        failed = 0
        for election in elections:
            topic_partition = election.topic, election.partition
            if not election.HasField("error"):
                done.append(topic_partition)
            elif int(election.error.code) == ErrorCode.ELECTION_NOT_NEEDED:
                needless.append(topic_partition)
            else:
                failed += 1
                echo(
                    f"Error completing leader election for {named([topic_partition])}: {election.error.message}",
                    err=True,
                )
        if done:
            echo(ELECTED.format(args.election_type) + named(done))
        if needless and partitions:
            echo(LEADS_ALREADY + named(needless))
        return int(failed > 0)

    administer(args, work)
