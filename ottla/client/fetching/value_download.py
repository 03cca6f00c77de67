"""Downloads a consumer's large values, one at a time.

A download runs in the background, and its record stays buffered. So a poll that times out or is cancelled loses
nothing, and no position passes a record that the program has not got.
"""

import asyncio
import logging

from ottla.client.background import Background
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.errors import ClaimCheckError
from ottla.records.record import Record
from ottla.retries.outage import Outage

log = logging.getLogger("ottla")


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
        self._warned_topics: set[str] = set()

    def take(self, topic: str, record: Record) -> Record | ClaimCheckError | None:
        """Return the record with its value, or why the download has failed. None: it has not ended yet.

        Without a store the record stays as it is, so that no producer can stop a consumer that uses no large values.
        """
        if not self._store.url:
            self._warn_once(topic, record)
            return record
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

    def _warn_once(self, topic: str, record: Record) -> None:
        if topic not in self._warned_topics:
            self._warned_topics.add(topic)
            log.warning(
                "the record at offset %d of %s has a claim check for a large value. This consumer returns claim checks "
                "as they are: set claim.check.url in its configuration to download the values",
                record.offset,
                topic,
            )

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
