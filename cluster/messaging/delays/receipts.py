"""Remembers requests for five minutes, so that a repeat neither revives a record nor cancels a later one. Pure.

Their time is monotonic and starts again with each coordinator, so no clock can end it early.
"""

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import islice, takewhile

from ottla.cluster.coordination.step import CoordinatorStep
from ottla.cluster.messaging.delays.records import RECEIPT_PREFIX, DelayRecord, Receipt
from ottla.errors import OttlaError
from ottla.storage.producers.request_ids import KEPT_MS

RECEIPTS_KEY = RECEIPT_PREFIX
"""The key of their deadline."""
ROUND_MS = 10_000
"""The receipts of this much time expire together, so that their tombstones share batches."""
EXPIRED_PER_STEP = 1000


def batch_receipt_key(name: str) -> str:
    """Return the key that keeps a repeated Publish from storing its batch again."""
    return RECEIPT_PREFIX + name


def request_receipt_key(method: str, request: int) -> str:
    """Return the key of the answer to a request."""
    return f"{RECEIPT_PREFIX}{method}/{request:016x}"


class Receipts:
    """The receipts in one partition of `__delayed_records`."""

    def __init__(self) -> None:
        self._receipts: OrderedDict[str, tuple[Receipt, int]] = OrderedDict()
        """With the time at which each expires. The first one does next."""
        self._expiry_ms = 0

    def __len__(self) -> int:
        return len(self._receipts)

    @property
    def first_expiry_ms(self) -> int | None:
        """When `expire` has work."""
        return next((expiry_ms for _, expiry_ms in self._receipts.values()), None)

    def get(self, key: str) -> Receipt | None:
        """Return a committed receipt."""
        return self._receipts[key][0] if key in self._receipts else None

    def prepare(self, keys: Iterable[str], now_ms: int) -> None:
        """Note that these keys are being written. A tombstone must not follow them, so they do not expire meanwhile."""
        self._expiry_ms = ((now_ms + KEPT_MS) // ROUND_MS + 1) * ROUND_MS
        for key in keys:
            if receipt := self.get(key):
                self.apply(key, receipt)

    def apply(self, key: str, receipt: Receipt | None) -> None:
        """Apply a committed record, after `prepare`."""
        self._receipts.pop(key, None)
        if receipt is not None:
            self._receipts[key] = receipt, self._expiry_ms

    def expire(self, now_ms: int) -> CoordinatorStep[DelayRecord]:
        """Delete some of the expired receipts."""
        expired = takewhile(lambda entry: entry[1][1] <= now_ms, self._receipts.items())
        receipts = [(key, receipt) for key, (receipt, _) in islice(expired, EXPIRED_PER_STEP)]
        for key, _ in receipts:
            del self._receipts[key]
        tombstones = [DelayRecord(key, None) for key, _ in receipts]
        return CoordinatorStep(tombstones, on_failure=partial(self._keep_longer, receipts, now_ms))

    def _keep_longer(
        self, receipts: Sequence[tuple[str, Receipt]], now_ms: int, _cause: OttlaError
    ) -> CoordinatorStep[DelayRecord]:
        self.prepare((), now_ms)
        for key, receipt in receipts:
            self.apply(key, receipt)
        return CoordinatorStep()
