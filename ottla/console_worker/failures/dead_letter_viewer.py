"""Shows and filters the dead letters of one group, with the masking rules of the topics that they come from."""

from collections.abc import Iterable, Sequence

import msgspec

from ottla.client.records import ConsumerRecord
from ottla.console_worker.failures.dead_letter_messages import DeadLetterRow
from ottla.console_worker.failures.failure_logs import FailureCause, FailureFilter
from ottla.console_worker.messages.record_viewer import PREVIEW, RecordView, RecordViewer
from ottla.records.record import Header, Record
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_index import DeadLetterEntry
from ottla.retries.core.dead_letter_records import READ_FROM


class DeadLetterViewer:
    """Applies the rules of the dead-letter topic, of the topic that the group has read, and of the record's origin."""

    def __init__(self, viewer: RecordViewer, group: str) -> None:
        self._viewer = viewer
        self._topic = topic_names.dead_letters(group)

    def select_entries(self, entries: Iterable[DeadLetterEntry], selection: FailureFilter) -> list[DeadLetterEntry]:
        """Return the dead letters that match a filter."""
        return [
            entry
            for entry in entries
            if selection.matches_record(entry.source.topic, entry.key)
            and (not selection.has_cause or selection.matches_cause(self._cause(entry)))
        ]

    async def view_row(self, entry: DeadLetterEntry, message_characters_max: int | None = None) -> DeadLetterRow:
        """Return what the index knows about a dead letter."""
        only_key = ConsumerRecord(self._topic, 0, entry.number, entry.died_ms, entry.key, None, ())
        exception, message = self._cause(entry)
        return DeadLetterRow(
            number=entry.number,
            status=entry.status,
            topic=entry.source.topic,
            partition=entry.source.partition,
            offset=entry.source.offset,
            key=(await self._viewer.view_record(only_key, PREVIEW)).key,
            exception=exception,
            message=message[:message_characters_max],
            attempts=entry.reason.attempts,
            given_up_ms=entry.died_ms,
            is_edited=entry.at != entry.number,
        )

    async def view_content(self, entry: DeadLetterEntry, record: Record) -> RecordView:
        """Return the view of a dead letter's record, at the position where the group has read it."""
        origins = _origins(entry)
        position = (self._topic, entry.source.partition, entry.source.offset, record.timestamp_ms)
        view = await self._viewer.view_record(
            ConsumerRecord(*position, record.key, record.value, (*origins, *record.headers))
        )
        return msgspec.structs.replace(view, headers=view.headers[len(origins) :], header_count=len(record.headers))

    def encode_value(self, entry: DeadLetterEntry, text: str) -> bytes:
        """Return the bytes for an edited value, which is JSON if the topic has Protobuf. Raises InvalidRequestError."""
        name = self._viewer.messages.message_name(self._topic, _origins(entry))
        return self._viewer.messages.encode(name, text) if name else text.encode()

    def mask_text(self, entry: DeadLetterEntry, text: str) -> str:
        """Mask the message or the traceback of a dead letter's exception."""
        return self._viewer.mask_failure_text(self._topic, text, _origins(entry))

    def _cause(self, entry: DeadLetterEntry) -> FailureCause:
        return FailureCause(entry.reason.exception, self.mask_text(entry, entry.reason.message))


def _origins(entry: DeadLetterEntry) -> Sequence[Header]:
    """Return the headers by which the masking rules of other topics apply to a record of a dead-letter topic."""
    return [(READ_FROM, entry.origin.topic.encode()), (READ_FROM, entry.source.topic.encode())]
