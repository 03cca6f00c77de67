"""`ottla kafka-console-producer`: sends lines as records."""

import argparse
import os
import re
from collections.abc import Mapping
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
from ottla.client.errors import ClientError
from ottla.client.json_records import JsonRecord
from ottla.records.record import Header

ACKS = {"-1": "all", "all": "all", "1": "leader", "0": "none"}
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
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


async def _produce(listeners: str, args: argparse.Namespace, settings: Any) -> None:
    from ottla.cli.producing import LineProducer
    from ottla.client.producer import Producer

    reader = LineMessageReader(properties(args.property, args.reader_config))
    await create_if_missing(listeners, args.topic)
    async with Producer(listeners, **settings) as producer:
        await producer.partitions_for(args.topic)
        lines = LineProducer(producer, args.topic, reader.parse)
        await lines.send(lines.read(None), one_by_one=args.sync)


class LineMessageReader:
    """Parses lines of the form [headers\\t][key\\t]value, with the properties of Kafka's class of this name."""

    def __init__(self, given: Mapping[str, str]) -> None:
        def separator(name: str, default: str) -> bytes:
            if not (text := given.get(name, default)):
                raise ClientError(f"the property {name} is empty: give the text that separates the parts")
            return unescaped(text)

        self._after_headers = separator("headers.delimiter", "\t") if is_true(given.get("parse.headers")) else None
        self._after_key = separator("key.separator", "\t") if is_true(given.get("parse.key")) else None
        try:
            self._between_headers = re.compile(separator("headers.separator", ","))
        except re.error as error:
            raise ClientError(f"the property headers.separator is no regular expression: {error}") from None
        self._after_header_name = separator("headers.key.separator", ":")
        self._ignores_errors = is_true(given.get("ignore.error"))
        self._null = os.fsencode(given["null.marker"]) if "null.marker" in given else None

    def parse(self, line: bytes) -> JsonRecord:
        """Raises ClientError."""
        headers, line = self._split_off(line, self._after_headers, "headers")
        key, value = self._split_off(line, self._after_key, "key")
        pairs = [] if headers in (None, self._null) else self._between_headers.split(headers or b"")
        while len(pairs) > 1 and not pairs[-1]:
            pairs.pop()
        return JsonRecord("", self._or_null(value), self._or_null(key), headers=tuple(map(self._header, pairs)))

    def _header(self, pair: bytes) -> Header:
        name, value = self._split_off(pair, self._after_header_name, "header key")
        if name is None:
            return value.decode(errors="replace"), None
        if name == self._null:
            raise ClientError(f"the name of a header cannot be the null.marker, {name.decode(errors='replace')!r}")
        return name.decode(errors="replace"), self._or_null(value)

    def _split_off(self, text: bytes, separator: bytes | None, what: str) -> tuple[bytes | None, bytes]:
        if separator is not None:
            head, found, rest = text.partition(separator)
            if found:
                return head, rest
            if not self._ignores_errors:
                raise ClientError(f"no {what} found in {text[:60].decode(errors='replace')!r}")
        return None, text

    def _or_null(self, data: bytes | None) -> bytes | None:
        return None if data == self._null else data
