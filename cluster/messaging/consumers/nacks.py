"""Why a delivery has failed, and how long its record then waits. Pure."""

import random

import msgspec

from ottla.retries.core.dead_letter_records import MESSAGE_MAX, FailureReason
from ottla.retries.core.policy import Exponential

NAME_MAX = 100
BACKOFF = Exponential("1s", "1m")
JITTER = 0.2
"""The default delay is shorter by up to this part, so that the records of an outage do not all return at once."""

NACKED = FailureReason("Nacked", "its consumer has nacked it without a reason")
REJECTED = FailureReason("Rejected", "its consumer has rejected it without a reason")
POSTPONED = FailureReason("Postponed", "its consumer has postponed it without a reason")
STREAM_ENDED = FailureReason("StreamEnded", "its consumer's stream ended before it was acknowledged")
DEADLINE_MISSED = FailureReason("DeadlineMissed", "not acknowledged before its deadline")
TOO_LARGE = FailureReason("TooLarge", "it is larger than max_response_bytes")


class NegativeAck(msgspec.Struct, frozen=True, array_like=True):
    """Refuses a record, which is redelivered later, or never with `reject`. The fields are those of `Nack`."""

    ack_id: str
    after_ms: int
    reject: bool
    name: str = ""
    message: str = ""
    postpone: bool = False

    @classmethod
    def bounded(
        cls, ack_id: str, after_ms: int, name: str, message: str, *, reject: bool, postpone: bool = False
    ) -> NegativeAck:
        """Cut the reason instead of refusing it: a worker passes on any error, and must still be able to nack."""
        return cls(ack_id, after_ms, reject, "_".join(name[:NAME_MAX].split()), message[:MESSAGE_MAX], postpone)

    @property
    def reason(self) -> FailureReason:
        """Return the client's reason, or what it has done if it gave none."""
        cause = REJECTED if self.reject else POSTPONED if self.postpone else NACKED
        return FailureReason(self.name or cause.exception, self.message) if self.name or self.message else cause

    def delay_ms(self, delivery: int, rng: random.Random) -> int:
        """Return the delay after the record's delivery with this number."""
        if self.after_ms:
            # 0 is the default, so 1 stands for no delay.
            return self.after_ms if self.after_ms > 1 else 0
        return round(BACKOFF.after(delivery) * rng.uniform(1 - JITTER, 1))
