"""Retry topics with the names and headers of Spring Kafka's @RetryableTopic, to share them with Java programs."""

import struct
from collections.abc import Sequence
from typing import NamedTuple

from ottla.durations import Duration
from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import FailureReason, RecordOrigin
from ottla.retries.core.expiry import EXPIRES_AT
from ottla.retries.core.policy import ExceptionTypes, Exponential, as_backoff, attempt_count, exception_types

ORIGINAL_TIMESTAMP = "retry_topic-original-timestamp"
ATTEMPTS = "retry_topic-attempts"
DUE = "retry_topic-backoff-timestamp"
ATTEMPTS_MAX = 32_767


class RetryTopics:
    """Sends a failed record through `orders-retry-0`, `orders-retry-1` and so on to `orders-dlt`, with a delay at each
    step.

    Later records of its key overtake it, so the order by key is lost. `ottla.Retry` keeps it.
    """

    def __init__(
        self,
        attempts: int = 3,
        backoff: Exponential | Duration | None = None,
        *,
        suffix_with_delay: bool = False,
        non_retryable: ExceptionTypes = (),
    ) -> None:
        """attempts: the total number. suffix_with_delay: topic names end with their delay in milliseconds, as in
        `orders-retry-1000`, instead of a number. non_retryable: exceptions after which a record goes to `-dlt` at
        once. backoff: as for Retry. Raises RetryError and DurationError.
        """
        self.attempts = attempt_count(attempts, "RetryTopics(attempts)")
        self.backoff = as_backoff("1s" if backoff is None else backoff, "RetryTopics(backoff)")
        self.suffix_with_delay = suffix_with_delay
        self.non_retryable = exception_types(non_retryable, "RetryTopics(non_retryable)")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RetryTopics) and vars(self) == vars(other)

    __hash__ = None  # type: ignore[assignment]

    @property
    def suffixes(self) -> Sequence[str]:
        """The suffixes of the topic names and of the group's name: empty for the first attempt."""
        delays = [self.backoff.after(attempt) for attempt in range(1, self.attempts)]
        ends = delays if self.suffix_with_delay and len(set(delays)) == len(delays) else range(len(delays))
        return ["", *(f"-retry-{end}" for end in ends)]


class RetryTopicStep(NamedTuple):
    """A record's present step. topic: the main topic. number: the attempt, from 0."""

    retry: RetryTopics
    topic: str
    number: int

    def is_last(self, reason: FailureReason) -> bool:
        """Return whether the record gets no further attempt after a failure."""
        return reason.non_retryable or self.number + 1 >= self.retry.attempts

    def next_topic(self, reason: FailureReason) -> str:
        """Return the topic that the record goes to after a failure."""
        return self.topic + ("-dlt" if self.is_last(reason) else self.retry.suffixes[self.number + 1])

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
            ("kafka_original-consumer-group", origin.group.encode()),
            ("kafka_original-topic-id", origin.topic_id.encode()),
            (ORIGINAL_TIMESTAMP, _java_big_integer(origin.timestamp_ms)),
        ]
        last = [
            ("kafka_exception-fqcn", reason.exception.encode()),
            ("kafka_exception-message", reason.message.encode()),
            ("kafka_exception-stacktrace", reason.trace.encode()),
            (ATTEMPTS, struct.pack(">i", self.number + 2)),
            (DUE, _java_big_integer(due_ms)),
        ]
        # In the main topic, such headers are those of another record that was forwarded there.
        first_names = {name for name, _ in first} if self.number == 0 else set()
        names = {name for name, _ in last} | first_names
        if self.is_last(reason):
            # A dead letter never expires.
            names.add(EXPIRES_AT)
        kept = [each for each in headers if each[0] not in names]
        known = {name for name, _ in kept}
        return [*kept, *(each for each in first if each[0] not in known), *last]


def due_ms(headers: Sequence[Header]) -> int:
    """Return when a record of a retry topic is due; 0 means at once."""
    due = next((value for name, value in reversed(headers) if name == DUE), None)
    return int.from_bytes(due, "big", signed=True) if due and len(due) <= 8 else 0


def _java_big_integer(number: int) -> bytes:
    """Encode a number like Java's BigInteger.toByteArray."""
    return number.to_bytes(number.bit_length() // 8 + 1, "big", signed=True)
