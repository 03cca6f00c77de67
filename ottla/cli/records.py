"""`ottla produce`, `ottla consume` and `ottla offsets`."""

import os
import re
import sys
from collections.abc import AsyncIterator
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import typer

from ottla.cli import params, reports, runner
from ottla.cli.completion import Topic
from ottla.cli.protobuf_values import MessageName, Proto, ProtoPath, chosen_values
from ottla.cli.terminal import echo
from ottla.cli.times import FORMATS, time_ms
from ottla.client.admin import Admin
from ottla.client.offsets import OffsetSpec
from ottla.common.wording import counted

Tombstones = Annotated[
    bool, typer.Option("--tombstones", "-Z", help="Send an empty value as a tombstone, for example `k:` with -k :")
]
KeySeparator = Annotated[
    str,
    typer.Option(
        "--key-separator",
        "-k",
        help="Separates key and value: with ':', a:b has the key a and the value b. '\\t' is a tab.",
    ),
]
Group = Annotated[
    str,
    typer.Option(
        "--group",
        "-g",
        help="Join this group and commit offsets. Reading starts at the group's committed offset, even with "
        "--from-beginning, or at the oldest record if the group has none.",
    ),
]
Grep = Annotated[str, typer.Option("--grep", metavar="REGEX", help="Only records whose value matches this pattern.")]
Format = Annotated[
    str,
    typer.Option(
        "--format",
        "-f",
        help="The output format: %t topic, %p partition, %o offset, %T timestamp (ms), %k key, %v value, "
        "%h headers, %% a percent sign; \\n and \\t are supported.",
    ),
]
Isolation = Annotated[
    Literal["read_committed", "read_uncommitted"],
    typer.Option(metavar="LEVEL", help="read_uncommitted also prints the records of open and aborted transactions."),
]
From = Annotated[
    str,
    typer.Option(
        "--offset",
        "-o",
        help="Where to start: earliest, latest, an offset, or -N for the last N records of each partition.",
    ),
]
Records = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE", help="Import what `ottla consume --json` prints, from a file or - for standard input."
    ),
]
KeepPartitions = Annotated[
    bool, typer.Option("--keep-partitions", help="With --records: use each line's partition, not that of its key.")
]


class Codec(StrEnum):
    """The compression of batches."""

    NONE = "none"
    GZIP = "gzip"
    SNAPPY = "snappy"
    LZ4 = "lz4"
    ZSTD = "zstd"


def produce(
    topic: Topic,
    values: Annotated[
        list[str] | None,
        typer.Argument(help="The values to send, one per record. Default: the lines of standard input."),
    ] = None,
    file: Annotated[
        Path | None, typer.Option("--file", "-f", help="Read the lines of this file instead of standard input.")
    ] = None,
    records: Records = None,
    keep_partitions: KeepPartitions = False,
    key_separator: KeySeparator = "",
    partition: Annotated[
        int | None, typer.Option("--partition", "-p", help="The partition to write to. Default: chosen by the key.")
    ] = None,
    header: Annotated[
        list[str] | None,
        typer.Option("--header", "-H", metavar="KEY=VALUE", help="A header for every record. Can be repeated."),
    ] = None,
    compression: Annotated[Codec, typer.Option("--compression", "-z", help="How to compress batches.")] = Codec.NONE,
    tombstones: Tombstones = False,
    acks: Annotated[str, typer.Option(help="Which replicas must acknowledge a record: all, leader or none.")] = "all",
    max_block: Annotated[float, typer.Option(help="How many seconds to wait for the topic's metadata.")] = 5.0,
    proto: Proto = None,
    proto_path: ProtoPath = None,
    message: MessageName = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Send records to a topic, from the arguments, a file or standard input (one record per line).

    Examples: ottla produce orders one two; echo 'apple:one' | ottla produce orders -k :; ottla produce orders --records
    orders.jsonl

    With --json, prints topic, partition and offset of every record.
    """
    from ottla.cli.line_formats import PlainLines, RecordLines, unescaped
    from ottla.cli.producing import LineProducer
    from ottla.client.producer import Producer

    _check_acks(acks)
    if sum(map(bool, (values, file, records))) > 1:
        raise typer.BadParameter("give only one of values, --file and --records")
    if records and (key_separator or header or tombstones or partition is not None):
        raise typer.BadParameter(
            "the lines of --records have their own keys, headers and partitions: omit -k, -H, -Z and -p"
        )
    if keep_partitions and not records:
        raise typer.BadParameter("it needs --records", param_hint="--keep-partitions")
    headers = tuple((key, os.fsencode(value)) for key, value in params.parse_pairs("--header", header or []))
    to_protobuf = protobuf.encode if (protobuf := chosen_values(proto, proto_path, message)) else None
    plain = PlainLines(unescaped(key_separator), partition, headers, tombstones, to_protobuf)
    parse = RecordLines(topic, keep_partitions, to_protobuf).parse if records else plain.parse
    by_key = bool(records) and not keep_partitions
    file = None if str(records or file) == "-" else records or file

    async def work() -> int:
        settings: Any = {"acks": acks, "compression": compression.value, "max_block_s": max_block}
        async with Producer(bootstrap, **settings) as producer:
            await producer.partitions_for(topic)
            if protobuf and compression is Codec.NONE:
                protobuf.bytes_max = producer.largest_value(topic) or protobuf.bytes_max
            lines = LineProducer(producer, topic, parse, by_key=by_key, prints_offsets=json)
            if (records or protobuf) and file is not None and file.is_file():
                await runner.with_admin(bootstrap, partial(lines.check, file))
            return await lines.send(_arguments(values) if values else lines.read(file))

    sent = runner.run(work())
    if not json:
        echo(f"sent {counted(sent, 'record')} to {topic}", err=True)


def _check_acks(acks: str) -> None:
    if acks not in ("all", "leader", "none"):
        raise typer.BadParameter("all, leader or none", param_hint="--acks")


async def _arguments(values: list[str]) -> AsyncIterator[list[bytes]]:
    yield [os.fsencode(value) for value in values]


def consume(
    topic: Topic,
    partition: Annotated[
        list[int] | None, typer.Option("--partition", "-p", help="A partition to read. Can be repeated. Default: all.")
    ] = None,
    from_beginning: Annotated[bool, typer.Option("--from-beginning", help="Start at the oldest record.")] = False,
    offset: From = "",
    timestamp: Annotated[str, typer.Option("--timestamp", "-t", help=f"Start at a time, {FORMATS}.")] = "",
    max_messages: Annotated[
        int | None, typer.Option("--max-messages", "-n", min=1, help="Stop after this many records.")
    ] = None,
    exit_at_end: Annotated[
        bool,
        typer.Option(
            "--exit",
            "-e",
            help="Stop at the end of the topic, after open transactions. Fail if records had to be skipped.",
        ),
    ] = False,
    group: Group = "",
    key: Annotated[str, typer.Option("--key", help="Only records with this key.")] = "",
    grep: Grep = "",
    isolation_level: Isolation = "read_committed",
    format_: Format = "%v\\n",
    proto: Proto = None,
    proto_path: ProtoPath = None,
    message: MessageName = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Print the records of a topic. By default, only new records are printed.

    Examples: ottla consume orders --from-beginning -e; ottla consume orders -o -10 -f '%o %k %v\\n'
    """
    from ottla.cli.printing import chosen_printer
    from ottla.cli.reading import Filter, Reading

    if sum((from_beginning or bool(group), bool(offset), bool(timestamp))) > 1:
        raise typer.BadParameter(
            "--offset and --timestamp cannot be combined with each other, with --from-beginning or with --group; "
            "`ottla groups reset-offsets` moves a group"
        )
    if group and partition:
        raise typer.BadParameter("--group cannot be combined with --partition: the group assigns the partitions")
    start = "earliest" if from_beginning else _start(offset, timestamp)
    protobuf = chosen_values(proto, proto_path, message)
    printer = chosen_printer(sys.stdout.buffer, "json" if json else format_, protobuf)
    try:
        record_filter = Filter(key, grep, protobuf.searched_text if protobuf else bytes)
    except re.error as error:
        raise typer.BadParameter(f"{grep!r}: {error}", param_hint="--grep") from None
    reading = Reading(topic, group, partition or (), start, record_filter, max_messages, exit_at_end, isolation_level)
    runner.run(reading.show_records(bootstrap, printer.show))


def _start(offset: str, timestamp: str) -> Any:
    if timestamp:
        return ("timestamp", time_ms(timestamp, "--timestamp"))
    if not offset or offset == "latest":
        return "latest"
    if offset == "earliest":
        return "earliest"
    try:
        return int(offset)
    except ValueError:
        raise typer.BadParameter(
            f"{offset!r} is not a valid offset: use earliest, latest, a number or -N", param_hint="--offset"
        ) from None


def offsets(
    topic: Topic,
    timestamp: Annotated[
        str, typer.Option("--timestamp", "-t", help=f"Also show the first offset at or after a time, {FORMATS}.")
    ] = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show the earliest and latest offset of each partition, and optionally the offset for a timestamp."""
    specs: dict[str, OffsetSpec | int] = {"earliest": OffsetSpec.EARLIEST, "latest": OffsetSpec.LATEST}
    if timestamp:
        specs["at_timestamp"] = time_ms(timestamp, "--timestamp")

    async def work(admin: Admin) -> list[dict[str, Any]]:
        described = (await admin.topics([topic]))[0]
        numbers = [partition.partition for partition in described.partitions]
        answers = {}
        for name, spec in specs.items():
            answers[name] = await admin.offsets({(topic, number): spec for number in numbers})
        return [
            {"partition": number, **{name: rows[topic, number].offset for name, rows in answers.items()}}
            for number in numbers
        ]

    rows = runner.ask_admin(bootstrap, work)
    if json:
        reports.print_json(rows)
        return
    columns = list(rows[0]) if rows else ["partition"]
    reports.print_table([name.upper() for name in columns], [[row[name] for name in columns] for row in rows])
