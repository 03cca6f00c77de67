"""`ottla kafka-console-producer`: sends lines as records."""

import argparse
import asyncio
import sys
from typing import Any

import typer

from ottla.cli.kafka.auto_create import create_if_missing
from ottla.cli.kafka.options import (
    FILE,
    IGNORED,
    TRUE,
    perform,
    properties,
    property_file,
    simple_class_name,
    tool_parser,
    unescaped,
)
from ottla.client.errors import ClientError

ACKS = {"-1": "all", "all": "all", "1": "leader", "0": "none"}
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
PENDING_MAX = 10_000
READERS = ("LineMessageReader",)


def kafka_console_producer(context: typer.Context) -> None:
    """Send each line of standard input as a record."""
    parser = tool_parser("kafka-console-producer", "Send each line of standard input as a record.", "--producer.config")
    parser.add_argument("--topic", required=True)
    parser.add_argument("--sync", action="store_true")
    parser.add_argument("--compression-codec", nargs="?", const="gzip", default="none")
    parser.add_argument("--request-required-acks", default="all")
    parser.add_argument(
        "--timeout", type=float, default=1000, help="How long to wait for a full batch, in milliseconds."
    )
    for name in ("--property", "--reader-property"):
        parser.add_argument(name, dest="property", action="append", metavar="KEY=VALUE")
    for name in ("--producer-property", "--command-property"):
        parser.add_argument(name, dest="producer_property", action="append", metavar="KEY=VALUE")
    for name in (
        "--batch-size",
        "--max-block-ms",
        "--max-memory-bytes",
        "--max-partition-memory-bytes",
        "--message-send-max-retries",
        "--metadata-expiry-ms",
        "--request-timeout-ms",
        "--retry-backoff-ms",
        "--socket-buffer-size",
    ):
        parser.add_argument(name, help=IGNORED)
    parser.add_argument("--line-reader", default=READERS[0], help=f"Only {READERS[0]} is supported.")
    parser.add_argument("--reader-config", type=property_file, metavar="FILE", help=FILE)
    args = parser.parse_args(context.args)
    simple_class_name(parser, "--line-reader", args.line_reader, READERS)
    given = properties(args.producer_property, args.command_config)
    acks = given.get("acks", args.request_required_acks)
    compression = given.get("compression.type", args.compression_codec)
    if acks not in ACKS:
        parser.error(f"acks={acks}: one of {', '.join(ACKS)}")
    if compression not in CODECS:
        parser.error(f"compression.type={compression}: one of {', '.join(CODECS)}")
    settings = {"acks": ACKS[acks], "compression": compression, "max_block_s": 10.0}
    perform(args, lambda listeners: _produce(listeners, args, settings))


async def _produce(listeners: str, args: argparse.Namespace, settings: Any) -> int:
    from ottla.client.producer import Producer

    reader_properties = properties(args.property, args.reader_config)
    await create_if_missing(listeners, args.topic)
    async with Producer(listeners, **settings) as producer:
        pending: list[Any] = []
        while line := await asyncio.to_thread(sys.stdin.buffer.readline):
            key, value, headers = _parsed(line.rstrip(b"\r\n"), reader_properties)
            pending.append(await producer.send(args.topic, value, key=key, headers=headers))
            if args.sync or len(pending) >= PENDING_MAX:
                await _wait_for_all(pending)
        await _wait_for_all(pending)
    return 0


async def _wait_for_all(pending: list[Any]) -> None:
    for delivery in pending:
        await delivery
    pending.clear()


def _parsed(
    line: bytes, reader_properties: dict[str, str]
) -> tuple[bytes | None, bytes | None, list[tuple[str, bytes | None]]]:
    """Parse a line of the form [headers\\t][key\\t]value, with the parts that are enabled."""
    headers: list[tuple[str, bytes | None]] = []
    if reader_properties.get("parse.headers") in TRUE:
        header_text, line = _split_off(line, reader_properties.get("headers.delimiter", "\\t"), "headers")
        for header in header_text.split(reader_properties.get("headers.separator", ",").encode()):
            name, _, text = header.partition(reader_properties.get("headers.key.separator", ":").encode())
            headers.append((name.decode(), text))
    key: bytes | None = None
    if reader_properties.get("parse.key") in TRUE:
        key, line = _split_off(line, reader_properties.get("key.separator", "\\t"), "key")
    null_marker = reader_properties.get("null.marker")
    marker = None if null_marker is None else null_marker.encode()
    return (None if key == marker else key), (None if line == marker else line), headers


def _split_off(line: bytes, separator: str, what: str) -> tuple[bytes, bytes]:
    head, delimiter, rest = line.partition(unescaped(separator))
    if not delimiter:
        raise ClientError(f"no {what} found in {line[:60].decode(errors='replace')!r}")
    return head, rest
