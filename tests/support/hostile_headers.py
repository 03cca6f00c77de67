"""Header names and values that an app must survive."""

from ottla.retries.core import dead_letter_records as dead
from ottla.retries.core.retry_log_records import PREFIX, RetryLogRecord, RetryRecordType

PAYMENT = dead.dead_letter_headers(
    (), dead.RecordOrigin("payments", 0, 0, 0, "shop"), dead.FailureReason("a", "b", "c")
)
EDIT = dead.decision_headers(dead.DeadLetterVerdict.EDITED, [0], timestamp_ms=1)
NAMES = [*(PREFIX + field for field in RetryLogRecord._fields), *dict(PAYMENT), *dict(EDIT), dead.READ_FROM, "other"]
VALUES = [None, b"0", b"1", b"payments 0 0", *(word.encode() for word in (*RetryRecordType, *dead.DeadLetterVerdict))]
