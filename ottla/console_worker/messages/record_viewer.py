"""Turns records into what the console shows: decoded, masked and shortened. No operation returns their raw bytes."""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from ottla.client.records import ConsumerRecord
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.console_worker.messages.labeled_records import LABELS, TransactionLabel
from ottla.console_worker.messages.masking import TopicMasks
from ottla.console_worker.messages.payloads import (
    ChosenFormat,
    Payload,
    PayloadFormat,
    decode_payload,
    guess_format,
    protobuf_payload,
    registered_id,
    text_or_bytes,
)
from ottla.console_worker.messages.registry_formats import RegistryFormats
from ottla.console_worker.messages.topic_messages import TopicMessages
from ottla.payloads.errors import PayloadError
from ottla.records.record import Header


class ViewLimits(NamedTuple):
    """How many characters of a value, a key and each header are shown, and how many headers."""

    value: int
    key: int
    header: int
    headers: int


PREVIEW = ViewLimits(value=400, key=120, header=0, headers=0)
"""For the rows of a list."""
DETAILS = ViewLimits(value=512 << 10, key=16 << 10, header=10 << 10, headers=100)


class PayloadView(msgspec.Struct, frozen=True):
    """A key, a value or the value of a header.

    text: JSON for the formats json, avro, protobuf and msgpack, as a string, because JavaScript would round large
    numbers; pairs of digits for hex. is_cut: the text is only the beginning. note: a remark on the decoding.
    """

    format: PayloadFormat
    text: str
    size_bytes: int
    is_cut: bool = False
    note: str = ""


class HeaderView(msgspec.Struct, frozen=True):
    """A header of a record."""

    name: str
    value: PayloadView


class RecordView(msgspec.Struct, frozen=True):
    """A record. headers: the first ones of `header_count`. is_masked: a masking rule applies to it.

    transaction: why read_committed consumers do not get it. "pending" is in or behind an open transaction.
    """

    partition: int
    offset: int
    timestamp_ms: int
    key: PayloadView
    value: PayloadView
    headers: list[HeaderView]
    header_count: int
    is_masked: bool
    transaction: TransactionLabel | None = None


class RecordViewer:
    """Decodes and masks records for all operations of a worker."""

    def __init__(self, settings: WorkerSettings) -> None:
        self._masks = TopicMasks(settings.masking_rules)
        self._formats = RegistryFormats(settings.schema_registry_url)
        self.messages = TopicMessages(settings.protobuf_descriptor_set)

    async def view_record(
        self, record: ConsumerRecord, limits: ViewLimits = DETAILS, chosen: ChosenFormat = "auto"
    ) -> RecordView:
        """Return the view of a record. For a dead letter or a retry, give the record the name of its source topic."""
        await self.load_schemas(record)
        return RecordView(
            partition=record.partition,
            offset=record.offset,
            timestamp_ms=record.timestamp_ms,
            key=_view(self.decode_key(record), record.key, limits.key),
            value=_view(self.decode_value(record, chosen), record.value, limits.value),
            headers=[_header_view(header, limits.header) for header in self.visible_headers(record)[: limits.headers]],
            header_count=len(record.headers),
            is_masked=self.is_masked(record),
            transaction=LABELS.get(type(record)),
        )

    def mask_failure_text(self, topic: str, text: str, headers: Sequence[Header] = ()) -> str:
        """Mask the message or the traceback of an exception that a record of this topic has caused."""
        mask = self._masks.find_mask(topic, headers)
        return text if mask is None else mask.mask_quotation(text)

    def is_masked(self, record: ConsumerRecord) -> bool:
        """Whether a masking rule applies. Then a user must not edit the record, or copy it to another topic."""
        return self._masks.find_mask(record.topic, record.headers) is not None

    async def load_schemas(self, record: ConsumerRecord) -> None:
        """Fetch the schemas that `decode_key` and `decode_value` need for a record."""
        for data in (record.key, record.value):
            if schema_id := registered_id(data):
                await self._formats.load_format(schema_id)

    def decode_key(self, record: ConsumerRecord) -> Payload:
        """Return the key, which is never masked. A key like 17 is text, not JSON."""
        if record.key and guess_format(record.key) == "json":
            return text_or_bytes(record.key)
        return decode_payload(record.key, "auto", self._formats.known)

    def decode_value(self, record: ConsumerRecord, chosen: ChosenFormat) -> Payload:
        """Return the masked value. The chosen format does not count for a masked one: it could hide the fields."""
        mask = self._masks.find_mask(record.topic, record.headers)
        return self._decode(record, chosen) if mask is None else mask.mask_value(self._decode(record, "auto"))

    def _decode(self, record: ConsumerRecord, chosen: ChosenFormat) -> Payload:
        name = self.messages.message_name(record.topic, record.headers)
        # No Protobuf message begins with the zero byte of a schema id.
        if (
            not name
            or chosen != "auto"
            or record.value is None
            or self._formats.has_format(registered_id(record.value))
        ):
            return decode_payload(record.value, chosen, self._formats.known)
        try:
            return protobuf_payload(self.messages.find_message(name), record.value)
        except PayloadError as error:
            # Every masking rule hides bytes, but not text.
            return Payload("hex", record.value, note=f"Not decoded: {str(error)[:300]}.")

    def visible_headers(self, record: ConsumerRecord) -> Sequence[Header]:
        """Return the masked headers."""
        mask = self._masks.find_mask(record.topic, record.headers)
        return record.headers if mask is None else [mask.mask_header(header) for header in record.headers]


def _header_view(header: Header, characters_max: int) -> HeaderView:
    name, data = header
    value = Payload("null", None) if data is None else text_or_bytes(data)
    return HeaderView(name[:characters_max], _view(value, data, characters_max))


def _view(payload: Payload, data: bytes | None, characters_max: int) -> PayloadView:
    if payload.format == "hex":
        payload = payload._replace(content=payload.content[:characters_max])
        characters_max -= (characters_max + 1) % 3
    text = payload.as_text()
    return PayloadView(
        payload.format, text[:characters_max], len(data or b""), len(text) > characters_max, payload.note
    )
