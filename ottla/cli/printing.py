"""Formats records for `ottla consume` and `ottla get`."""

import re
import sys
from collections.abc import Sequence
from typing import Any, BinaryIO

import msgspec
import typer

from ottla.cli.protobuf_values import ProtobufValues
from ottla.cli.terminal import for_output
from ottla.client.json_records import as_fields, encode
from ottla.client.records import ConsumerRecord

_FIELDS = re.compile(r"%[tpoTkvh%]|\\[nt0\\]")
_ESCAPES = {"\\n": b"\n", "\\t": b"\t", "\\0": b"\0", "\\\\": b"\\", "%%": b"%"}


class Printer:
    """Writes records to standard output.

    `form` is a format of `ottla consume --format`, or "json" for one JSON object per line.

    Raises ValueError for an unknown placeholder.
    """

    def __init__(self, out: BinaryIO, form: str, protobuf: ProtobufValues | None = None) -> None:
        self._out = out
        self._protobuf = protobuf
        self._json = form == "json"
        self._parts = _parse(form)

    def show(self, records: Sequence[ConsumerRecord]) -> None:
        """Print records and flush, because another program may read the output."""
        protobuf = self._protobuf
        if self._json and protobuf:
            parts = [msgspec.json.encode(as_fields(each) | _decoded(each, protobuf)) + b"\n" for each in records]
        elif self._json:
            parts = [encode(record) + b"\n" for record in records]
        else:
            records = [_with_json(each, protobuf) for each in records] if protobuf else records
            escaped = for_output if sys.stdout.isatty() else bytes
            parts = [
                part if isinstance(part, bytes) else escaped(part(each)) for each in records for part in self._parts
            ]
        self._out.write(b"".join(parts))
        self._out.flush()


def chosen_printer(out: BinaryIO, form: str, protobuf: ProtobufValues | None) -> Printer:
    """Return the printer for a command's options. Raises BadParameter."""
    try:
        return Printer(out, form, protobuf)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--format") from None


def _decoded(record: ConsumerRecord, protobuf: ProtobufValues) -> dict[str, Any]:
    return protobuf.as_fields(record.value, f"{record.topic}-{record.partition}@{record.offset}")


def _with_json(record: ConsumerRecord, protobuf: ProtobufValues) -> ConsumerRecord:
    if record.value is None:
        return record
    return record._replace(value=msgspec.json.encode(_decoded(record, protobuf)["value"]))


def _parse(form: str) -> list[Any]:
    parts: list[Any] = []
    position = 0
    for match in _FIELDS.finditer(form):
        parts.append(_plain(form[position : match.start()]))
        text = match.group()
        parts.append(_ESCAPES[text] if text in _ESCAPES else _FIELD_VALUES[text])
        position = match.end()
    parts.append(_plain(form[position:]))
    return [part for part in parts if part]


def _plain(text: str) -> bytes:
    _, percent, after = text.partition("%")
    if percent:
        raise ValueError(
            f"{percent + after[:1]!r} is not one of {', '.join(_FIELD_VALUES)}; write %% for a percent sign"
        )
    return text.encode()


def _headers(record: ConsumerRecord) -> bytes:
    return b",".join(key.encode() + b"=" + (value or b"") for key, value in record.headers)


_FIELD_VALUES = {
    "%t": lambda record: record.topic.encode(),
    "%p": lambda record: b"%d" % record.partition,
    "%o": lambda record: b"%d" % record.offset,
    "%T": lambda record: b"%d" % record.timestamp_ms,
    "%k": lambda record: record.key or b"",
    "%v": lambda record: record.value or b"",
    "%h": _headers,
}
