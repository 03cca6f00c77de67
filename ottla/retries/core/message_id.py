"""Permanent message ids. Retries, dead letters and the outbox may write a message to a log again."""

import re
import struct
from collections.abc import Mapping, Sequence
from hashlib import sha256

from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import PREFIX, RecordOrigin, has_dead_letters_of, is_retry_topic_of

OUTBOX_ID = "ottla-outbox-id"
"""The header with the unique id of a record from an outbox, which may send it twice."""
RETRY_ORIGIN, DEAD_LETTER_ORIGIN = "kafka_original-", f"{PREFIX}original-"
"""The beginnings of the headers in which a copy says where the message was before."""
READABLE = re.compile(rb"[\w.:-]{1,64}")


def message_id(position: RecordOrigin, headers: Sequence[Header], main_topic: str = "") -> str:
    """Return the id of the message that was read at a position.

    It begins with the topic that the message was first written to, so that a message which is forwarded to another
    topic gets another id.

    Args:
        main_topic: The topic whose retries the position's topic holds, if the reader knows that without the name.
    """
    position = _first_position(position, headers, main_topic)
    outbox_id = next((value for name, value in reversed(headers) if name == OUTBOX_ID), None)
    if outbox_id:
        name = outbox_id.decode() if READABLE.fullmatch(outbox_id) else sha256(outbox_id).hexdigest()
        return f"{position.topic}/{name}"
    topic, partition, offset, timestamp_ms, _, topic_id = position
    return f"{topic}/{partition}/{offset}/{timestamp_ms}/{topic_id}"


def original_topic(topic: str, headers: Sequence[Header], main_topic: str = "") -> str:
    """Return the topic that a record of this topic was first written to. `main_topic`: see `message_id`."""
    return _first_position(RecordOrigin(topic, 0, 0, 0, ""), headers, main_topic).topic


def _first_position(position: RecordOrigin, headers: Sequence[Header], main_topic: str) -> RecordOrigin:
    # A retry topic's record may become a dead letter, and a dead-letter topic may have retry topics.
    position = _previous_position(position, headers, RETRY_ORIGIN, main_topic)
    for prefix in (DEAD_LETTER_ORIGIN, RETRY_ORIGIN):
        position = _previous_position(position, headers, prefix)
    return position


def _previous_position(
    position: RecordOrigin, headers: Sequence[Header], prefix: str, main_topic: str = ""
) -> RecordOrigin:
    """Return where a copy was before. Programs that forward a record often keep its headers, so they count only in
    topics for copies.
    """
    # The first header of a name is the oldest.
    fields = {name.removeprefix(prefix): value or b"" for name, value in reversed(headers) if name.startswith(prefix)}
    topic = fields.get("topic", b"").decode(errors="replace")
    has_copies_of = has_dead_letters_of if prefix == DEAD_LETTER_ORIGIN else is_retry_topic_of
    if not topic or not (topic == main_topic or has_copies_of(position.topic, topic)):
        return position
    try:
        return _origin(topic, fields)
    except KeyError, struct.error:
        return position


def _origin(topic: str, fields: Mapping[str, bytes]) -> RecordOrigin:
    (partition,) = struct.unpack(">i", fields["partition"])
    (offset,) = struct.unpack(">q", fields["offset"])
    (timestamp_ms,) = struct.unpack(">q", fields["timestamp"])
    return RecordOrigin(
        topic, partition, offset, timestamp_ms, "", fields.get("topic-id", b"").decode(errors="replace")
    )
