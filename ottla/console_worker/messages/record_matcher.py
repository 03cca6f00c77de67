"""Decides whether a record matches a search. It sees only masked values, so a search cannot reveal the masked parts."""

from typing import Any

import msgspec

from ottla.client.records import ConsumerRecord
from ottla.console_worker.messages.cel_filter import CelFilter, CelFilterError
from ottla.console_worker.messages.payloads import STRUCTURED, Payload
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.console_worker.messages.requests import MessageProblems, MessageSelection

REASONS_MAX = 8
_UNSTRUCTURED = {
    "null": "the record is a tombstone: ",
    "text": "the value is text, without fields: ",
    "hex": "the value is binary, without fields: ",
    "hidden": "the value is hidden: ",
}


class RecordMatcher:
    """Has the conditions of one request on the contents of records."""

    def __init__(self, selection: MessageSelection, viewer: RecordViewer) -> None:
        """Prepare the conditions. Raises CelFilterError for an invalid filter."""
        self.problems = MessageProblems()
        self._viewer = viewer
        self._format = selection.format
        self._key = selection.key.encode()
        self._text = selection.text.casefold()
        self._header = selection.header.partition("=")
        self._filter = CelFilter(selection.filter) if selection.filter.strip() else None

    async def is_match(self, record: ConsumerRecord) -> bool:
        """Check the cheap conditions first."""
        if (self._key and record.key != self._key) or (self._header[0] and not self._has_header(record)):
            return False
        if not self._text and self._filter is None:
            return True
        await self._viewer.load_schemas(record)
        needs_only_text = self._filter is None and self._format == "auto" and _is_shown_as_written(record.value)
        value = self._viewer.decode_value(record, "text" if needs_only_text else self._format)
        if self._text and not self._has_text(record, value):
            return False
        return self._filter is None or self._passes(self._filter, record, value)

    def note_unreadable(self, count: int, reason: str) -> None:
        """Count the records of a batch that cannot be decoded."""
        self.problems.unreadable += count
        self.problems.unreadable_reason = self.problems.unreadable_reason or reason

    def _has_header(self, record: ConsumerRecord) -> bool:
        name, equals, expected = self._header
        headers = self._viewer.visible_headers(record)
        return any(header_name == name and (not equals or data == expected.encode()) for header_name, data in headers)

    def _has_text(self, record: ConsumerRecord, value: Payload) -> bool:
        if self._text in _searchable(value).casefold():
            return True
        if record.key and self._text in _searchable(self._viewer.decode_key(record)).casefold():
            return True
        headers = self._viewer.visible_headers(record)
        return any(data and self._text in data.decode(errors="replace").casefold() for _, data in headers)

    def _passes(self, expression: CelFilter, record: ConsumerRecord, value: Payload) -> bool:
        variables: dict[str, Any] = {
            "value": value.content,
            "partition": record.partition,
            "offset": record.offset,
            "timestamp_ms": record.timestamp_ms,
        }
        if "key" in expression.names:
            variables["key"] = self._viewer.decode_key(record).content
        if "headers" in expression.names:
            headers = self._viewer.visible_headers(record)
            variables["headers"] = {name: (data or b"").decode(errors="replace") for name, data in headers}
        try:
            return expression.is_true_for(variables)
        except CelFilterError as error:
            kind = _UNSTRUCTURED.get(value.format, "") if "value" in expression.names else ""
            self._note_filter_failure(f"{kind}{error}")
            return False

    def _note_filter_failure(self, reason: str) -> None:
        reasons = self.problems.filter_failures
        if reason not in reasons and len(reasons) >= REASONS_MAX:
            reason = "other reasons"
        reasons[reason] = reasons.get(reason, 0) + 1


def _is_shown_as_written(value: bytes | None) -> bool:
    """Whether a search for text can save the time for parsing JSON."""
    return value is not None and value.startswith(b"{") and b"\\u" not in value


def _searchable(payload: Payload) -> str:
    """Return the text as it is shown. JSON is also searched without its escapes, and bytes also as text."""
    if payload.format == "hex":
        return f"{payload.content.decode(errors='replace')}\n{payload.as_text()}"
    if payload.format in STRUCTURED and payload.source is not None and b"\\u" in payload.source:
        return f"{payload.as_text()}\n{msgspec.json.encode(payload.content).decode()}"
    return payload.as_text()
