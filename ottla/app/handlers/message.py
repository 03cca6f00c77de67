"""The record that handlers get."""

from typing import NamedTuple

from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import RecordOrigin
from ottla.retries.core.message_id import message_id


class Message(NamedTuple):
    """A record with its metadata."""

    topic: str
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    """The undecoded value."""
    headers: tuple[Header, ...]
    timestamp_ms: int
    attempt: int
    """The number of this call of the handler, from 1."""
    topic_id: str = ""
    """It changes when the topic is recreated."""
    main_topic: str = ""
    """In a retry topic, the topic that it belongs to."""

    @property
    def id(self) -> str:
        """The message's permanent id. Its copies in retry topics and dead letters have the same id, as do
        both records if an outbox has sent the message twice. Pass it to services that accept an idempotency key.
        """
        position = RecordOrigin(self.topic, self.partition, self.offset, self.timestamp_ms, "", self.topic_id)
        return message_id(position, self.headers, self.main_topic)

    def header(self, name: str) -> bytes | None:
        """Return the value of the last header with a name, or None.

        Args:
            name: The header's name.
        """
        return next((value for key, value in reversed(self.headers) if key == name), None)
