"""Cleans the retry log of one partition, a portion at a time. `core/log_cleaning.py` says why that is safe."""

from collections.abc import AsyncGenerator, Awaitable, Iterator

from ottla.errors import OttlaError
from ottla.retries.core.dead_letter_records import DeadLetterVerdict
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.log_cleaning import RewrittenRecord, rewriting_steps
from ottla.retries.core.retry_log_state import RecordLocation
from ottla.retries.dead_letter_topic import DeadLetterTopic
from ottla.retries.ports import DueClock, OffsetCommits, refuses_record
from ottla.retries.record_lookup import size_of
from ottla.retries.retry_log import RetryLog

CLEAN_MIN = 10_000
"""The number of obsolete records in a retry log that makes cleaning it worthwhile."""
RECORDS_PER_WAITING = 3
"""The log may have this many further records for each one that waits, because a cleaning copies all of those."""
PORTION_RECORDS, PORTION_BYTES = 500, 4 << 20
"""The engine's own writes, and so the acknowledgements, wait for one portion at most."""


class CopyRefusedError(OttlaError):
    """The cleaning has ended without deleting anything, for example on a full disk."""


class LogCleaner:
    """Writes what still counts after a new claim, and deletes everything before it."""

    def __init__(
        self,
        engine: RetryEngine,
        retry_log: RetryLog,
        dead_letters: DeadLetterTopic,
        positions: OffsetCommits,
        clock: DueClock,
    ) -> None:
        self._engine = engine
        self._retry_log = retry_log
        self._dead_letters = dead_letters
        self._positions = positions
        self._clock = clock
        self._redrives = 0

    def note_redrive(self) -> None:
        """Note that a user has redriven dead letters. A cleaning in progress then deletes nothing."""
        self._redrives += 1

    @property
    def is_due(self) -> bool:
        """Whether enough of the log is obsolete."""
        return self._retry_log.length - RECORDS_PER_WAITING * self._engine.waiting > CLEAN_MIN

    async def clean(self) -> AsyncGenerator[None]:
        """Clean the log. It yields whenever the caller may write to the log. Raises CopyRefusedError."""
        engine, retry_log = self._engine, self._retry_log
        if not await self._positions.commit(engine.position(self._clock.now_ms())):
            return
        length = retry_log.length
        # The user who redrove them may not have written this decision yet.
        back = set(engine.redriven_dead_letters)
        await self._dead_letters.decide(DeadLetterVerdict.REDRIVEN, sorted(back))
        await retry_log.renew_claim(engine.position(self._clock.now_ms())[0])
        if engine.redriven_dead_letters != back:
            # More dead letters were redriven since. If their records were deleted now, they might be redriven twice.
            return
        redrives, steps = self._redrives, rewriting_steps(engine)
        while await self._write_portion(steps):
            if self._redrives != redrives:
                # The copies may be older than the last redrive.
                return
            yield
        if self._redrives == redrives:
            await retry_log.clean()
            retry_log.length -= length
            engine.redriven_dead_letters.difference_update(back)

    async def _write_portion(self, steps: Iterator[list[RewrittenRecord]]) -> bool:
        """Write the next steps together. Returns False if there was none."""
        sent: list[tuple[RewrittenRecord, Awaitable[int]]] = []
        size = 0
        while len(sent) < PORTION_RECORDS and size < PORTION_BYTES and (step := next(steps, None)):
            for copy in step:
                record = None if copy.place is None else await self._retry_log.record(copy.place.at)
                size += 0 if record is None else size_of(record)
                stored = await self._retry_log.begin_append(copy.mark, record, key=copy.key, value=copy.value)
                sent.append((copy, stored))
        at = -1
        for copy, stored in sent:
            try:
                at = await stored
            except OttlaError as error:
                if refuses_record(error):
                    raise CopyRefusedError(str(error)) from error
                raise
            if copy.place is not None:
                self._engine.on_copy_moved(copy.mark.offset, copy.place, RecordLocation(at))
        await self._retry_log.until_seen(at)
        return bool(sent)
