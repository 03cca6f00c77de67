"""Retry topics with the names and headers of Spring Kafka's @RetryableTopic, to share them with Java programs."""

import re
import struct
from collections.abc import Sequence
from typing import NamedTuple

from ottla.common.durations import Duration
from ottla.records.record import Header, Record
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import FailureReason, RecordOrigin
from ottla.retries.core.expiry import EXPIRES_AT
from ottla.retries.core.policy import (
    ExceptionTypes,
    Exponential,
    RetryError,
    as_backoff,
    attempt_count,
    exception_types,
)

ORIGINAL_TIMESTAMP = "retry_topic-original-timestamp"
ATTEMPTS = "retry_topic-attempts"
DUE = "retry_topic-backoff-timestamp"
GROUP, SPRING_GROUP = "kafka_original-consumer-group", "kafka_dlt-original-consumer-group"
"""The headers in which Ottla and Spring Kafka name the group whose handler has failed."""


class RetryTopics:
    """Sends a failed record through `orders-retry-0`, `orders-retry-1` and so on to `orders-dlt`, with a delay at each
    step.

    Later records of its key overtake it, so the order by key is lost. `ottla.Retry` keeps it. Several groups may share
    the topics: each handles only its own retries.

    Args:
        attempts: The total number of calls of the handler.
        backoff: The delays, as for `Retry`; by default one second.
        suffix_with_delay: Topic names end with their delay in milliseconds, as in `orders-retry-1000`, instead of a
            number. That needs a `backoff` whose delays all differ.
        non_retryable: Exceptions after which a record goes to `-dlt` at once.
        retry_topic_suffix: As in Spring: "-mail-retry" gives `orders-mail-retry-0`.
        dlt_topic_suffix: The suffix of the dead-letter topic.

    Raises:
        RetryError: An option is invalid.
        DurationError: A duration is invalid.
    """

    def __init__(
        self,
        attempts: int = 3,
        backoff: Exponential | Duration | None = None,
        *,
        suffix_with_delay: bool = False,
        non_retryable: ExceptionTypes = (),
        retry_topic_suffix: str = "-retry",
        dlt_topic_suffix: str = "-dlt",
    ) -> None:
        self.attempts = attempt_count(attempts, "RetryTopics(attempts)")
        self.backoff = as_backoff("1s" if backoff is None else backoff, "RetryTopics(backoff)")
        self.suffix_with_delay = suffix_with_delay
        self.non_retryable = exception_types(non_retryable, "RetryTopics(non_retryable)")
        self.retry_topic_suffix = _checked_suffix(retry_topic_suffix, "retry_topic_suffix", ())
        self.dlt_topic_suffix = _checked_suffix(dlt_topic_suffix, "dlt_topic_suffix", self.suffixes)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RetryTopics) and vars(self) == vars(other)

    __hash__ = None  # type: ignore[assignment]

    @property
    def suffixes(self) -> Sequence[str]:
        """The suffixes of the topic names and of the group's name: empty for the first attempt."""
        delays = [self.backoff.after(attempt) for attempt in range(1, self.attempts)]
        ends = delays if self.suffix_with_delay and len(set(delays)) == len(delays) else range(len(delays))
        return ["", *(f"{self.retry_topic_suffix}-{end}" for end in ends)]


class RetryTopicStep(NamedTuple):
    """A record's place in the chain of retry topics."""

    retry: RetryTopics
    topic: str
    """The main topic."""
    number: int
    """The attempt, from 0."""

    def is_last(self, reason: FailureReason) -> bool:
        """Return whether the record gets no further attempt after a failure."""
        return reason.non_retryable or self.number + 1 >= self.retry.attempts

    def next_topic(self, reason: FailureReason) -> str:
        """Return the topic that the record goes to after a failure."""
        retry = self.retry
        return self.topic + (retry.dlt_topic_suffix if self.is_last(reason) else retry.suffixes[self.number + 1])

    def own_records(self, records: Sequence[Record], group: str) -> Sequence[Record]:
        """Return the records without the retries of other apps. `group` reads this step's topic."""
        if self.number == 0:
            return records
        suffixes = self.retry.suffixes
        main_group = group.removesuffix(suffixes[self.number])
        # A retry that names no group gets that of the retry topic in which it fails next.
        own = {b"", *((main_group + suffix).encode() for suffix in suffixes)}
        return [record for record in records if _failed_group(record.headers) in own]

    def headers(
        self, headers: Sequence[Header], origin: RecordOrigin, reason: FailureReason, now_ms: int
    ) -> list[Header]:
        """Return the headers of the record in the next topic."""
        due_ms = now_ms + self.retry.backoff.after(self.number + 1)
        first = [
            ("kafka_original-topic", origin.topic.encode()),
            ("kafka_original-partition", struct.pack(">i", origin.partition)),
            ("kafka_original-offset", struct.pack(">q", origin.offset)),
            ("kafka_original-timestamp", struct.pack(">q", origin.timestamp_ms)),
            (GROUP, origin.group.encode()),
            ("kafka_original-topic-id", origin.topic_id.encode()),
            (ORIGINAL_TIMESTAMP, _java_big_integer(origin.timestamp_ms)),
        ]
        last = [
            ("kafka_exception-fqcn", reason.exception.encode()),
            ("kafka_exception-message", reason.message.encode()),
            ("kafka_exception-stacktrace", reason.trace.encode()),
            (ATTEMPTS, struct.pack(">i", self.number + 2)),  # The next attempt, counted from 1.
            (DUE, _java_big_integer(due_ms)),
        ]
        # In the main topic, such headers are those of another record that was forwarded there.
        first_names = {name for name, _ in first} if self.number == 0 else set()
        names = {name for name, _ in last} | first_names
        if self.is_last(reason):
            # A dead letter never expires.
            names.add(EXPIRES_AT)
        retained = [header for header in headers if header[0] not in names]
        known = {name for name, _ in retained}
        return [*retained, *(header for header in first if header[0] not in known), *last]


def due_ms(headers: Sequence[Header]) -> int:
    """Return when a record of a retry topic is due; 0 means at once."""
    due = next((value for name, value in reversed(headers) if name == DUE), None)
    return int.from_bytes(due, "big", signed=True) if due and len(due) <= 8 else 0


def _failed_group(headers: Sequence[Header]) -> bytes:
    """Return the group that a retry is for; empty if it names none."""
    return next((value or b"" for name, value in reversed(headers) if name in (GROUP, SPRING_GROUP)), b"")


def _checked_suffix(suffix: object, what: str, taken: Sequence[str]) -> str:
    """Check the suffix of topic names. Raises RetryError. `what` names the parameter."""
    if not isinstance(suffix, str) or not re.fullmatch(r"[a-zA-Z0-9._-]+", suffix):
        raise RetryError(f"RetryTopics({what}={suffix!r}) is invalid: use ASCII letters, digits, '.', '_' and '-'")
    if suffix in taken or suffix.endswith(topic_names.SUFFIXES):
        raise RetryError(f"RetryTopics({what}={suffix!r}) gives the name of another topic of an app: choose another")
    return suffix


def _java_big_integer(number: int) -> bytes:
    """Encode a number like Java's BigInteger.toByteArray."""
    return number.to_bytes(number.bit_length() // 8 + 1, "big", signed=True)
