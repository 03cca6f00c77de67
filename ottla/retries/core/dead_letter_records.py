"""The records of a dead-letter topic: the records that were given up, each with its origin and the reason, and the
decisions that users made about them later.

The headers of a dead letter have the names and formats of Spring Kafka's DeadLetterPublishingRecoverer, so that other
tools can read them. A dead letter is identified by its offset in the topic, its number. A decision names dead letters
by their numbers; the last decision about a dead letter counts.
"""

import re
import struct
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from ottla.common import formats
from ottla.records.record import Header
from ottla.retries.core.header_escapes import escape, unescape

PREFIX = "kafka_dlt-"
DECISION = "ottla-dead-letters-decision"
ABOUT = "ottla-dead-letters-about"
"""The numbers of dead letters, as text, separated by commas."""
CHECKPOINT = "ottla-dead-letters-open"
"""As text with commas: the offset up to which the writer has read, the ranges `START-END` of the numbers that stay
open, without their ends, and their edits as `NUMBER@OFFSET`. See `open_numbers.py`."""
READ_FROM = "ottla-dead-letters-read-from"
"""The topic, partition and offset where the group read a record that was a dead letter before, as text."""
TIMESTAMP = "ottla-dead-letters-timestamp"
"""The timestamp of an edited record, as text."""
VERSION = ("ottla-dead-letters-version", b"1")
"""The header with the version of the format. Spring Kafka's dead letters lack it."""
MESSAGE_MAX, TRACE_MAX = 1_000, 10_000
_EXCEPTION = ("fqcn", "message", "stacktrace")
_REASON = re.compile(r"(\S+): (.*)", re.DOTALL)
_SPRING_SUFFIX = re.compile(r"-retry(-\d+)?|-dlt|\.DLT")
_SERVICE_SUFFIX = re.compile(rf"([._-].+)?({_SPRING_SUFFIX.pattern})")


class RecordOrigin(NamedTuple):
    """The position of a record when it was given up for the first time, and the group that gave it up. topic_id: ""
    if unknown.
    """

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    group: str
    topic_id: str = ""


class SourcePosition(NamedTuple):
    """Where the group that gave up a record has read it. A redriven record goes back to the handlers of this topic."""

    topic: str
    partition: int
    offset: int


class FailureReason(NamedTuple):
    """Why a record was given up."""

    exception: str = ""
    """The qualified name of the exception's class, or the name in a client's nack. It has no spaces."""
    message: str = ""
    trace: str = ""
    attempts: int = 0
    """How often the handler was called."""
    non_retryable: bool = False
    """More attempts would have been useless. This is not stored."""

    def __str__(self) -> str:
        """Return the text for a log line."""
        return f"{self.exception}: {self.message}" if self.exception else self.message


EXPIRED = FailureReason("Expired", "its time to live has passed", non_retryable=True)


def parse_reason(text: str) -> FailureReason:
    """Return the exception and the message in the text of a `FailureReason`."""
    return FailureReason(match[1], match[2]) if (match := _REASON.fullmatch(text)) else FailureReason(message=text)


class DeadLetterRecord(NamedTuple):
    """A record that was given up."""

    number: int
    origin: RecordOrigin
    reason: FailureReason
    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...]
    """The record's original headers."""
    died_ms: int
    """When it was given up, since the epoch."""
    read_from: SourcePosition | None = None
    """None if the group has read the record at its origin. A group that handles the dead letters of another one has
    read them elsewhere.
    """

    @property
    def source(self) -> SourcePosition:
        """Return where the group has read the record."""
        return self.read_from or SourcePosition(*self.origin[:3])

    @property
    def timestamp_ms(self) -> int:
        """The timestamp of the record in its topic."""
        return self.origin.timestamp_ms


class DeadLetterVerdict(StrEnum):
    """A user's decision about dead letters."""

    EDITED = "edited"
    """The key, value and headers of the decision replace those of the dead letter."""
    REDRIVEN = "redriven"
    """The handler gets the record again."""
    DISCARDED = "discarded"
    """The record is no longer wanted."""


class DeadLetterDecision(NamedTuple):
    """A decision about dead letters. Only EDITED has a key, a value, headers and the record's timestamp, and it is
    about one dead letter.
    """

    number: int
    verdict: DeadLetterVerdict
    about: tuple[int, ...]
    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...]
    decided_ms: int
    timestamp_ms: int = -1
    checkpoint: str = ""


def dead_letter_headers(headers: Sequence[Header], origin: RecordOrigin, reason: FailureReason) -> list[Header]:
    """Return the headers of a dead letter. A record of another dead-letter topic keeps its first origin."""
    first: list[Header] = []
    earlier = _origin(dict(headers))
    if earlier is not None and has_dead_letters_of(origin.topic, earlier.topic):
        position = f"{origin.topic} {origin.partition} {origin.offset}".encode()
        first = [*_origin_headers(earlier), (READ_FROM, position)]
    fields = {
        "exception-fqcn": reason.exception,
        "exception-message": reason.message[:MESSAGE_MAX],
        "exception-stacktrace": reason.trace[-TRACE_MAX:],
        "attempts": str(reason.attempts),
    }
    return [
        *escape(headers),
        *(first or _origin_headers(origin)),
        *((PREFIX + name, text.encode()) for name, text in fields.items() if text),
        VERSION,
    ]


def decision_headers(
    verdict: DeadLetterVerdict, about: Sequence[int], headers: Sequence[Header] = (), timestamp_ms: int = -1
) -> list[Header]:
    """Return the headers of a decision about dead letters.

    Args:
        headers, timestamp_ms: The values for the edited record.
    """
    numbers = ",".join(map(str, about)).encode()
    stamp = [] if timestamp_ms == -1 else [(TIMESTAMP, str(timestamp_ms).encode())]
    return [(DECISION, verdict.encode()), (ABOUT, numbers), *stamp, VERSION, *escape(headers)]


def read(
    number: int, timestamp_ms: int, key: bytes | None, value: bytes | None, headers: Sequence[Header]
) -> DeadLetterRecord | DeadLetterDecision | None:
    """Parse a record of the topic; returns None for a record that was not written by Ottla or Spring Kafka. Raises
    UnknownFormatError.
    """
    by_name = dict(headers)
    try:
        formats.DEAD_LETTER_RECORD.check(int(by_name.get(VERSION[0]) or 1), f"dead letter {number}")
        if DECISION in by_name:
            verdict = DeadLetterVerdict(_text(by_name, DECISION))
            about = tuple(map(int, _text(by_name, ABOUT).split(",")))
            stamp_ms = int(_text(by_name, TIMESTAMP) or -1)
            times = timestamp_ms, stamp_ms
            checkpoint = _text(by_name, CHECKPOINT)
            return DeadLetterDecision(number, verdict, about, key, value, unescape(headers), *times, checkpoint)
        origin = _origin(by_name)
        attempts = int(_text(by_name, f"{PREFIX}attempts") or 0)
        read_from = _read_from(by_name)
    except ValueError:
        return None
    if origin is None:
        return None
    exception, message, trace = (_text(by_name, f"{PREFIX}exception-{name}") for name in _EXCEPTION)
    reason = FailureReason(exception, message, trace, attempts)
    return DeadLetterRecord(number, origin, reason, key, value, unescape(headers), timestamp_ms, read_from)


def is_retry_topic_of(topic: str, origin: str) -> bool:
    """Return whether a topic has one of Spring Kafka's names for the retries or dead letters of another one, also with
    the name of a service in between: `orders-mail-dlt`.
    """
    return topic.startswith(origin) and _SERVICE_SUFFIX.fullmatch(topic, len(origin)) is not None


def has_dead_letters_of(topic: str, origin: str) -> bool:
    """Return whether a topic may hold dead letters of another one. Elsewhere, any producer can name an origin."""
    has_spring_name = topic.startswith(origin) and _SPRING_SUFFIX.fullmatch(topic, len(origin)) is not None
    return has_spring_name or topic.endswith(".dead-letters")


def _origin(by_name: Mapping[str, bytes | None]) -> RecordOrigin | None:
    """Return the origin of a record that was given up; None for another record, or if its headers are damaged."""
    try:
        return RecordOrigin(
            _text(by_name, f"{PREFIX}original-topic"),
            _number(">i", by_name[f"{PREFIX}original-partition"]),
            _number(">q", by_name[f"{PREFIX}original-offset"]),
            _number(">q", by_name[f"{PREFIX}original-timestamp"]),
            _text(by_name, f"{PREFIX}original-consumer-group"),
            _text(by_name, f"{PREFIX}original-topic-id"),
        )
    except KeyError, struct.error:
        return None


def _read_from(by_name: Mapping[str, bytes | None]) -> SourcePosition | None:
    """Return where the group has read a former dead letter. Raises ValueError for a damaged header."""
    if READ_FROM not in by_name:
        return None
    topic, partition, offset = _text(by_name, READ_FROM).split(" ")
    return SourcePosition(topic, int(partition), int(offset))


def _origin_headers(origin: RecordOrigin) -> list[Header]:
    fields = {
        "topic": origin.topic.encode(),
        "partition": struct.pack(">i", origin.partition),
        "offset": struct.pack(">q", origin.offset),
        "timestamp": struct.pack(">q", origin.timestamp_ms),
        "consumer-group": origin.group.encode(),
        "topic-id": origin.topic_id.encode(),
    }
    return [(f"{PREFIX}original-{name}", value) for name, value in fields.items() if value]


def _text(by_name: Mapping[str, bytes | None], name: str) -> str:
    return (by_name.get(name) or b"").decode(errors="replace")


def _number(form: str, data: bytes | None) -> int:
    number: int = struct.unpack(form, data or b"")[0]
    return number
