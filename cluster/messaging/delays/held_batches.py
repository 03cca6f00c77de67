"""The due batches of one partition that cannot be delivered now, and the keys that wait for them. Pure.

They are tried again together, in their order. So each round finds the blocked keys anew, and nothing has to track which
batch waits for which.
"""

from collections.abc import Iterable

from ottla.cluster.messaging.delays.state_machine import PendingDelivery

RETRY_MS = 5000
RETRY_MS_PER_BATCH = 1
"""A round reads each batch, which must take only a small part of the node's time."""
KEYS_MAX = 250_000
"""With more blocked keys, all keys count as blocked."""
BEHIND_ANOTHER = "an earlier record of its key is held back"


class HeldBatches:
    """The batches of one round."""

    def __init__(self) -> None:
        self._batches: list[PendingDelivery] = []
        self._key_hashes: set[int] = set()
        self._since_ms = 0

    @property
    def retry_ms(self) -> int | None:
        """When the next round begins; None if nothing is held."""
        return self._since_ms + RETRY_MS + RETRY_MS_PER_BATCH * len(self._batches) if self._batches else None

    @property
    def blocks_keys(self) -> bool:
        """Whether `is_blocked` can be true."""
        return bool(self._key_hashes)

    def is_blocked(self, key: bytes | None) -> bool:
        """Return whether a record with this key would overtake a held one."""
        return key is not None and (len(self._key_hashes) >= KEYS_MAX or hash(key) in self._key_hashes)

    def add_batch(self, delivery: PendingDelivery, keys: Iterable[bytes | None], now_ms: int) -> None:
        """Hold a batch until the next round."""
        # The pause begins at the end of a round, which new batches must not put off for ever.
        if not self._batches or delivery.held_because:
            self._since_ms = now_ms
        self._batches.append(delivery)
        if len(self._key_hashes) < KEYS_MAX:
            self._key_hashes.update(hash(key) for key in keys if key is not None)

    def take_for_retry(self, now_ms: int) -> list[PendingDelivery]:
        """Return the batches if their time has come, and forget them."""
        if self.retry_ms is None or now_ms < self.retry_ms:
            return []
        batches, self._batches, self._key_hashes = self._batches, [], set()
        return batches
