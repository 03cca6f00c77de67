"""The operations on single records: show, produce and resend."""

from collections.abc import Sequence

import msgspec

from ottla.client.cluster_view import ClusterView
from ottla.client.fetching.single_fetch import fetch_batches
from ottla.client.offsets import OffsetSpec, find_offsets
from ottla.client.producer import Producer
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.messages.labeled_records import labeled_records
from ottla.console_worker.messages.record_viewer import DETAILS, RecordView, RecordViewer
from ottla.console_worker.messages.requests import MessageAddress, MessageSelection, MessageViewRequest, NewMessage
from ottla.console_worker.messages.topic_messages import TopicMessages
from ottla.console_worker.messages.topic_scan import count_partitions, select_partitions
from ottla.kraft.metadata.config_definitions import PROTOBUF_MESSAGE_KEY
from ottla.kraft.metadata.errors import InvalidRequestError, ResourceNotFoundError
from ottla.records.batch import iter_headers
from ottla.records.record import Header

CONNECT_S = 5.0
DELIVERY_S = 15.0


class MessageOperations:
    """Reads and writes one record at a time, with the caller's rights."""

    def __init__(self, bootstrap: Sequence[str], viewer: RecordViewer) -> None:
        self._bootstrap = bootstrap
        self._viewer = viewer

    @route("GET", "/topics/{topic}/messages/{partition}/{offset}")
    async def show_message(self, _caller: Caller, request: MessageViewRequest) -> RecordView:
        """Return one record with its headers."""
        return await self._viewer.view_record(await read_record(self._bootstrap, request), DETAILS, request.format)

    @route("POST", "/topics/{topic}/messages")
    async def produce_message(self, _caller: Caller, request: NewMessage) -> MessageAddress:
        """Append a record, and return its position."""
        key = None if request.key is None else request.key.encode()
        headers = [(name, text.encode()) for name, text in request.headers]
        return await self._send(
            request.topic, request.partition, key, _encode_value(request, self._viewer.messages), headers
        )

    @route("POST", "/topics/{topic}/messages/{partition}/{offset}/resend")
    async def resend_message(self, _caller: Caller, request: MessageAddress) -> MessageAddress:
        """Append the bytes of a record's key, value and headers to its partition again, and return the new position."""
        record = await read_record(self._bootstrap, request)
        return await self._send(record.topic, record.partition, record.key, record.value, record.headers)

    async def _send(
        self, topic: str, partition: int | None, key: bytes | None, value: bytes | None, headers: Sequence[Header]
    ) -> MessageAddress:
        async with Producer(
            self._bootstrap,
            max_block_s=CONNECT_S,
            delivery_timeout_s=DELIVERY_S,
            request_timeout_s=DELIVERY_S,
            keep_ottla_headers=True,
        ) as producer:
            sent = await producer.send_and_wait(topic, value, key=key, partition=partition, headers=headers)
        return MessageAddress(topic, sent.partition, sent.offset)


async def read_record(bootstrap: Sequence[str], address: MessageAddress) -> ConsumerRecord:
    """Return one record, also of an open or aborted transaction. Raises ResourceNotFoundError."""
    view, topic_partition = ClusterView(bootstrap), TopicPartition(address.topic, address.partition)
    missing = (
        f"partition {topic_partition.partition} of {topic_partition.topic} has no record at offset {address.offset}"
    )
    try:
        selection = MessageSelection(topic=topic_partition.topic, partitions=[topic_partition.partition])
        select_partitions(selection, await count_partitions(view, topic_partition.topic))
        start = (await find_offsets(view, {topic_partition: OffsetSpec.EARLIEST}))[topic_partition].offset
        end = (await find_offsets(view, {topic_partition: OffsetSpec.LATEST}))[topic_partition].offset
        if not start <= address.offset < end:
            available = f"it has offsets {start} to {end - 1}" if start < end else "it is empty"
            raise ResourceNotFoundError(f"{missing}: {available}")
        fetched = await fetch_batches(view, topic_partition, address.offset, 1, "read_uncommitted")
    finally:
        await view.close()
    for record in labeled_records(fetched):
        if record.offset == address.offset:
            return record
    if any(header.is_marker and header.base_offset == address.offset for _, header in iter_headers(fetched.batches)):
        raise ResourceNotFoundError(f"{missing}: this offset is the marker that ends a transaction")
    raise ResourceNotFoundError(f"{missing}: compaction has removed it; search for its key")


def _encode_value(message: NewMessage, messages: TopicMessages) -> bytes | None:
    if message.value is None:
        return None
    name = messages.message_name(message.topic)
    if name and message.value_format in ("json", "protobuf"):
        return messages.encode(name, message.value)
    if message.value_format == "protobuf":
        raise InvalidRequestError(f"{message.topic} names no Protobuf message: set its {PROTOBUF_MESSAGE_KEY}")
    try:
        if message.value_format == "hex":
            return bytes.fromhex(message.value)
        if message.value_format == "msgpack":
            return msgspec.msgpack.encode(msgspec.json.decode(message.value))
        if message.value_format == "json":
            msgspec.json.decode(message.value, type=msgspec.Raw)
    except (ValueError, OverflowError, RecursionError, msgspec.MsgspecError) as error:
        raise InvalidRequestError(
            f"the value cannot be sent as {message.value_format} ({error}): correct it, or send it as text"
        ) from None
    return message.value.encode()
