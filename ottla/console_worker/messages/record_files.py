"""Writes records as the lines of a download: exactly, or as a view that is decoded for people."""

import csv
import io
from collections.abc import Sequence
from typing import Any

import msgspec

from ottla.client.json_records import encode, plain
from ottla.client.records import ConsumerRecord
from ottla.common.spreadsheets import as_cell
from ottla.console_worker.messages.masking import MASKED
from ottla.console_worker.messages.payloads import STRUCTURED, ChosenFormat, Payload
from ottla.console_worker.messages.record_viewer import RecordViewer


class DecodedFile:
    """A view: a decoded value is JSON instead of a string. Its further fields keep an import from taking it."""

    ending = "decoded.jsonl"
    content_type = "application/x-ndjson"
    first_line = b""

    def __init__(self, viewer: RecordViewer, chosen: ChosenFormat) -> None:
        self._viewer = viewer
        self._chosen = chosen

    def encode_line(self, record: ConsumerRecord) -> bytes:
        """Return one line. The viewer must have loaded the record's schemas."""
        key, value = self._viewer.decode_key(record), self._viewer.decode_value(record, self._chosen)
        fields = {
            "topic": record.topic,
            "partition": record.partition,
            "offset": record.offset,
            "timestamp_ms": record.timestamp_ms,
            "key": _as_json(key),
            "value": _as_json(value),
            "headers": [[name, plain(data)] for name, data in self._viewer.visible_headers(record)],
        }
        if self._viewer.is_masked(record):
            fields["masked"] = True
        else:
            fields |= {"key_format": _format_name(key), "value_format": _format_name(value, null="tombstone")}
        fields |= {"unknown_fields": True} if value.has_unknown_fields else {}
        return msgspec.json.encode(fields) + b"\n"


class ExactFile(DecodedFile):
    """What `ottla produce --records` reads. A masked record has only its view, which the import refuses."""

    ending = "jsonl"

    def encode_line(self, record: ConsumerRecord) -> bytes:
        """Return one line. The viewer must have loaded the record's schemas."""
        return super().encode_line(record) if self._viewer.is_masked(record) else encode(record) + b"\n"


class CsvFile:
    """A view with a cell for each field. A spreadsheet program must not take the text of a record for a formula."""

    ending = "csv"
    content_type = "text/csv; charset=utf-8"
    first_line = b"partition,offset,timestamp_ms,key,value,headers,key_format,value_format\r\n"

    def __init__(self, viewer: RecordViewer, chosen: ChosenFormat) -> None:
        self._viewer = viewer
        self._chosen = chosen

    def encode_line(self, record: ConsumerRecord) -> bytes:
        """Return one row. The viewer must have loaded the record's schemas."""
        key, value = self._viewer.decode_key(record), self._viewer.decode_value(record, self._chosen)
        headers = [[name, plain(data)] for name, data in self._viewer.visible_headers(record)]
        texts = (
            key.as_text(),
            MASKED if value.format == "hidden" else value.as_text(),
            msgspec.json.encode(headers).decode(),
            _format_name(key),
            _format_name(value, null="tombstone"),
        )
        return _csv_row([record.partition, record.offset, record.timestamp_ms, *map(as_cell, texts)])


FILES: dict[str, type[DecodedFile | CsvFile]] = {"jsonl": ExactFile, "decoded": DecodedFile, "csv": CsvFile}


def _format_name(payload: Payload, null: str = "none") -> str:
    return {"null": null, "hex": "binary"}.get(payload.format, payload.format)


def _as_json(payload: Payload) -> Any:
    if payload.format in STRUCTURED:
        # JSON has line breaks only between its tokens.
        return msgspec.Raw(payload.as_text().replace("\n", " ").replace("\r", " "))
    if payload.format == "hex":
        return plain(payload.content)
    return MASKED if payload.format == "hidden" else payload.content


def _csv_row(cells: Sequence[object]) -> bytes:
    row = io.StringIO()
    csv.writer(row, quoting=csv.QUOTE_NONNUMERIC).writerow(cells)
    return row.getvalue().encode()
