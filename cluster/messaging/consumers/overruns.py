"""How long a Consume client without `max_processing_ms` may be silent while it has records.

A client that hangs must lose its partitions, but an honest long job must finish some day. So the limit doubles for the
records that have exceeded it. The next stream may be at another node, and learns that from the reason of the record's
last failure, which the retry log stores. Any other failure therefore takes the record back to the first limit.
"""

from collections.abc import Iterable

from ottla.cluster.limits.processing_limit import MAX_PROCESSING_MS_MAX
from ottla.retries.core.dead_letter_records import FailureReason

FIRST_LIMIT_MS = 300_000
"""Kafka's default of max.poll.interval.ms."""


def overrun(limit_ms: int) -> FailureReason:
    """Return why the records of a stream have failed that has exceeded this limit. The text is a stored format."""
    return FailureReason("ProcessingTimeout", f"its consumer was silent for {limit_ms // 60_000} minutes")


_LIMITS_MS = [min(FIRST_LIMIT_MS << doublings, MAX_PROCESSING_MS_MAX) for doublings in range(10)]
_LIMIT_AFTER = {str(overrun(limit_ms)): min(2 * limit_ms, MAX_PROCESSING_MS_MAX) for limit_ms in _LIMITS_MS}


def limit_after(last_failures: Iterable[str]) -> int:
    """Return the limit of a stream whose records have last failed for these reasons."""
    return max((_LIMIT_AFTER.get(text, FIRST_LIMIT_MS) for text in last_failures), default=FIRST_LIMIT_MS)
