"""Downloads a consumer's large values, one at a time.

A download runs in the background, and its record stays buffered. So a poll that times out or is cancelled loses
nothing, and no position passes a record that the program has not got.
"""

import asyncio

from ottla.client.background import Background
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.errors import ClaimCheckError, NoValueStoreError
from ottla.records.record import Record
from ottla.retries.outage import Outage


class ValueDownload:
    """Holds at most one value. Sets `ended` when `take` should be called again."""

    def __init__(self, store: ValueStore, background: Background, ended: asyncio.Event) -> None:
        self._store = store
        self._background = background
        self._ended = ended
        self._outage = Outage("the consumer waits for a large value")
        self._requested: tuple[str, Record] | None = None
        self._result: Record | ClaimCheckError | None = None
        """None while the requested download runs."""

    def take(self, topic: str, record: Record) -> Record | ClaimCheckError | None:
        """Return the record with its value, or why the download has failed. None: it has not ended yet."""
        if not self._store.url:
            return NoValueStoreError(
                "the value is in an object store: set claim.check.url in the client's configuration, or pass "
                "resolve_claim_checks=False to get its claim check instead"
            )
        if self._requested is not None and self._result is None:
            return None
        result, self._result = self._result, None
        if self._requested == (topic, record):
            self._requested = None
            # After an outage, the next call starts another attempt.
            self._ended.set()
            return result
        self._requested = (topic, record)
        self._background.spawn(self._download(topic, record))
        return None

    async def _download(self, topic: str, record: Record) -> None:
        try:
            # Only the first upload creates the folder. Until then a made-up claim check would stall all partitions.
            value, headers = await self._store.download(topic, record, needs_folder=False)
            self._result = record._replace(value=value, headers=headers)
        except ClaimCheckError as error:
            if error.retriable:
                await asyncio.sleep(self._outage.on_failure(error, asyncio.get_running_loop().time()))
            self._result = error
        self._ended.set()
