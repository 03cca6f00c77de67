"""The record that handlers get."""

from typing import NamedTuple

from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import RecordOrigin
from ottla.retries.core.message_id import message_id


class Message(NamedTuple):
    """A record with its metadata. value: the undecoded value. attempt: the number of this call of the handler.

    topic_id: changes when the topic is recreated. main_topic: in a retry topic, the topic that it belongs to.
    """

    topic: str
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...]
    timestamp_ms: int
    attempt: int
    topic_id: str = ""
    main_topic: str = ""

    @property
    def id(self) -> str:
        """The message's permanent id. Its copies in retry topics and dead letters have the same id, as do
        both records if an outbox has sent the message twice. Pass it to services that accept an idempotency key.
        """
        position = RecordOrigin(self.topic, self.partition, self.offset, self.timestamp_ms, "", self.topic_id)
        return message_id(position, self.headers, self.main_topic)

    def header(self, name: str) -> bytes | None:
        """Return the last header with this name, or None."""
        return next((value for each, value in reversed(self.headers) if each == name), None)
