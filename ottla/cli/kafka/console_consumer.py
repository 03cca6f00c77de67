"""`ottla kafka-console-consumer`: prints records."""

import argparse
import random
import re
import sys
from contextlib import nullcontext
from typing import Any

import typer

from ottla.cli.kafka.auto_create import create_if_missing
from ottla.cli.kafka.options import (
    FILE,
    IGNORED,
    is_true,
    perform,
    properties,
    property_file,
    simple_class_name,
    tool_parser,
)
from ottla.cli.line_formats import unescaped
from ottla.cli.terminal import echo, for_output
from ottla.client.errors import ClientError
from ottla.client.records import ConsumerRecord
from ottla.client.security.client_config import has_claim_check_url

RESETS = {"earliest": "earliest", "latest": "latest", "none": "error"}
NO_OP_FORMATTER = "NoOpMessageFormatter"
FORMATTERS = ("DefaultMessageFormatter", NO_OP_FORMATTER)
DESERIALIZERS = ("StringDeserializer", "ByteArrayDeserializer", "BytesDeserializer")


def kafka_console_consumer(context: typer.Context) -> None:
    """Print records."""
    parser = tool_parser("kafka-console-consumer", "Print records.", "--consumer.config")
    parser.add_argument("--topic")
    parser.add_argument("--include", "--whitelist", help="A pattern for topic names.")
    parser.add_argument("--partition", type=int)
    parser.add_argument("--offset", default="latest", help="earliest, latest or a number.")
    parser.add_argument("--from-beginning", action="store_true")
    parser.add_argument("--max-messages", type=int)
    parser.add_argument("--timeout-ms", type=int)
    parser.add_argument("--group")
    parser.add_argument("--isolation-level", help="read_committed, or read_uncommitted (the default, as in Kafka).")
    for name in ("--property", "--formatter-property"):
        parser.add_argument(name, dest="property", action="append", metavar="KEY=VALUE")
    for name in ("--consumer-property", "--command-property"):
        parser.add_argument(name, dest="consumer_property", action="append", metavar="KEY=VALUE")
    parser.add_argument("--formatter", default=FORMATTERS[0], help=f"One of {', '.join(FORMATTERS)}.")
    parser.add_argument("--formatter-config", type=property_file, metavar="FILE", help=FILE)
    for name in ("--key-deserializer", "--value-deserializer"):
        parser.add_argument(name, default=DESERIALIZERS[0], help=f"Bytes are printed: {', '.join(DESERIALIZERS)}.")
    for name in ("--skip-message-on-error", "--enable-systest-events"):
        parser.add_argument(name, action="store_true", help=IGNORED)
    args = parser.parse_args(context.args)
    if (args.topic is None) == (args.include is None):
        parser.error("exactly one of --topic and --include")
    if args.partition is not None and args.include is not None:
        parser.error("--partition needs --topic")
    if args.offset not in ("earliest", "latest") and not args.offset.isdecimal():
        parser.error(f"--offset {args.offset}: earliest, latest or a number")
    args.formatter = simple_class_name(parser, "--formatter", args.formatter, FORMATTERS)
    args.property = properties(args.property, args.formatter_config)
    for option, name in (
        ("--key-deserializer", args.key_deserializer),
        ("--value-deserializer", args.value_deserializer),
        ("key.deserializer", args.property.get("key.deserializer", DESERIALIZERS[0])),
        ("value.deserializer", args.property.get("value.deserializer", DESERIALIZERS[0])),
    ):
        simple_class_name(parser, option, name, DESERIALIZERS)
    given = properties(args.consumer_property, args.command_config)
    group = args.group or given.get("group.id")
    commits = given.get("enable.auto.commit", "true" if group else "false").lower()
    if args.include and not group:
        # A pattern needs a group; do not commit its offsets.
        group = f"console-consumer-{random.randrange(100_000)}"
    reset = given.get("auto.offset.reset", "earliest" if args.from_beginning or not group else "latest")
    if reset not in RESETS:
        parser.error(f"auto.offset.reset={reset}: one of {', '.join(RESETS)}")
    args.allows_new = given.get("allow.auto.create.topics", "true").lower() != "false"
    if commits not in ("true", "false"):
        parser.error(f"enable.auto.commit={commits}: true or false")
    settings = {
        "group_id": group,
        "auto_offset_reset": RESETS[reset],
        "enable_auto_commit": commits == "true",
        "isolation_level": args.isolation_level or given.get("isolation.level", "read_uncommitted"),
        "max_block_s": 10.0,
    }
    perform(args, lambda listeners: _consume(listeners, args, settings))


async def _consume(listeners: str, args: argparse.Namespace, settings: Any) -> None:
    from ottla.cli.reading import cancelled_by_sigterm, poll_readable
    from ottla.client.consumer import Consumer

    if args.topic is not None and args.allows_new:
        await create_if_missing(listeners, args.topic)
    count = 0
    try:
        with cancelled_by_sigterm() if settings["group_id"] else nullcontext():
            async with Consumer(listeners, resolve_claim_checks=has_claim_check_url(), **settings) as consumer:
                await _start_consuming(consumer, args, settings["group_id"])
                timeout_s = args.timeout_ms / 1000 if args.timeout_ms else 3600.0
                while args.max_messages is None or count < args.max_messages:
                    room = 500 if args.max_messages is None else args.max_messages - count
                    records = await poll_readable(consumer, timeout_s, min(room, 500))
                    if not records and args.timeout_ms:
                        break
                    for record in records:
                        if args.formatter != NO_OP_FORMATTER:
                            sys.stdout.buffer.write(for_output(formatted(record, args.property)))
                        count += 1
                    sys.stdout.buffer.flush()
    finally:
        echo(f"Processed a total of {count} messages", err=True)


async def _start_consuming(consumer: Any, args: argparse.Namespace, group: str | None) -> None:
    if group and args.partition is None:
        await consumer.subscribe(re.compile(args.include) if args.include else [args.topic])
        return
    start: Any = "earliest" if args.from_beginning else args.offset
    if start not in ("earliest", "latest"):
        start = int(start)
    partitions = await consumer.partitions_of(args.topic)
    if args.partition is not None:
        count = len(partitions)
        partitions = [partition for partition in partitions if partition.partition == args.partition]
        if not partitions:
            raise ClientError(f"{args.topic} has partitions 0 to {count - 1}; there is no partition {args.partition}")
    consumer.assign(partitions, start=start)


def formatted(record: ConsumerRecord, formatter_properties: dict[str, str]) -> bytes:
    """Format a record like Kafka's DefaultMessageFormatter."""

    def on(name: str, default: str = "false") -> bool:
        return is_true(formatter_properties.get(name, default))

    null = formatter_properties.get("null.literal", "null").encode()
    between = unescaped(formatter_properties.get("key.separator", "\\t"))
    parts: list[bytes] = []
    if on("print.timestamp"):
        parts.append(b"CreateTime:%d" % record.timestamp_ms)
    if on("print.partition"):
        parts.append(b"Partition:%d" % record.partition)
    if on("print.offset"):
        parts.append(b"Offset:%d" % record.offset)
    if on("print.headers"):
        headers = [key.encode() + b":" + (null if value is None else value) for key, value in record.headers]
        separator = unescaped(formatter_properties.get("headers.separator", ","))
        parts.append(separator.join(headers) if headers else b"NO_HEADERS")
    if on("print.key"):
        parts.append(null if record.key is None else record.key)
    if on("print.value", "true"):
        parts.append(null if record.value is None else record.value)
    return between.join(parts) + unescaped(formatter_properties.get("line.separator", "\\n"))
