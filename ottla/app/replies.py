"""Sends a handler's replies to requests, with the headers of Spring's ReplyingKafkaTemplate."""

import re
import struct
from typing import Any, NamedTuple

from ottla.app.handlers.errors import DeadLetter
from ottla.app.handlers.message import Message
from ottla.app.value_publisher import ValuePublisher
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import Header
from ottla.retries.topic_names import NAME_MAX, REPLIES

REPLY_TOPIC, REPLY_PARTITION, CORRELATION = ("kafka_replyTopic", "kafka_replyPartition", "kafka_correlationId")
FAILURE = "ottla-reply-failure"
"""The header of a reply without a value: the exception with which the request was given up."""
_APP_REPLY_TOPICS = re.compile(rf"[\w-]+\.{REPLIES}", re.ASCII)
_ADDRESS_ERRORS = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
)


def reply_pattern(reply: bool | str | re.Pattern[str]) -> re.Pattern[str] | None:
    """Return the topics that `listen(reply=...)` allows replies to; None if the handler does not reply."""
    if isinstance(reply, bool):
        return _APP_REPLY_TOPICS if reply else None
    return re.compile(re.escape(reply)) if isinstance(reply, str) else reply


class ReplyAddress(NamedTuple):
    """Where a request wants its reply."""

    topic: str
    partition: int | None
    """None selects the partition of the key."""
    key: bytes | None
    correlation: list[Header]
    """The headers to send back."""

    @classmethod
    def of(cls, message: Message, allowed: re.Pattern[str]) -> ReplyAddress | None:
        """Return the address of a request; None for another record. Raises DeadLetter if it is not allowed."""
        name = message.header(REPLY_TOPIC)
        if name is None:
            return None
        topic, number = name[: NAME_MAX + 1].decode(errors="replace"), message.header(REPLY_PARTITION)
        if not allowed.fullmatch(topic):
            raise DeadLetter(f"it asks for a reply in {topic!r}, but listen(reply=...) allows only {allowed.pattern}")
        if number is not None and len(number) != 4:
            raise DeadLetter(f"its header {REPLY_PARTITION} has {len(number)} bytes instead of 4")
        partition = None if number is None else struct.unpack(">I", number)[0]
        return cls(topic, partition, message.key, [header for header in message.headers if header[0] == CORRELATION])

    async def send(self, publisher: ValuePublisher, value: Any, *headers: Header) -> None:
        """Send a reply. Raises DeadLetter if the address is wrong, since another call of the handler would not help."""
        try:
            await publisher.publish(
                self.topic, value, self.key, [*self.correlation, *headers], partition=self.partition
            )
        except OttlaError as error:
            if error.code in _ADDRESS_ERRORS:
                raise DeadLetter(f"its reply cannot be sent to {self.topic}: {error}") from error
            raise
