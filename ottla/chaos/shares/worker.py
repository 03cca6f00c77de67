"""The application in a share consumer: it decides what happens to each record, and records that in the history."""

import asyncio
import random
import zlib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from ottla.chaos.history import ERROR_MAX, AcknowledgeName, Delivery, OpStatus, ShareAcknowledgeOp, ShareFetchOp
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ShareWorkload

WEIGHTS: dict[AcknowledgeName, int] = {"accept": 80, "release": 15, "reject": 5}
POISON_EVERY = 25
"""One record in this many is released each time, so that it reaches the delivery limit."""
KILLED = "the client was killed"

Decisions = Mapping[ShareFetchOp, tuple[AcknowledgeName, ...]]
"""A type for each record of each fetch."""


class MemberKilledError(Exception):
    """The member must end without another request."""


class ShareWorker:
    """Serves one member after the other under the same name."""

    def __init__(self, name: str, topic: str, workload: ShareWorkload, seed: str, recorder: HistoryRecorder) -> None:
        """`topic` is the topic's name in the history."""
        self.name = name
        self.rng = random.Random(seed)
        self.now = recorder.now
        self.is_draining = False
        """The faults have ended, so it acknowledges all records at once."""
        self.must_close = False
        """The member must close its sessions and leave the group."""
        self._topic = topic
        self._workload = workload
        self._recorder = recorder

    def received(self, start: float, partition: int, records: Iterable[Delivery]) -> ShareFetchOp:
        """Record the records of one partition in a response."""
        fetch = ShareFetchOp(self.now(), start, self.name, self._topic, partition, tuple(records))
        self._recorder.record(fetch)
        return fetch

    def fetch_failed(self, start: float, partitions: Iterable[int], error: str, *, is_refused: bool = False) -> None:
        """Record a failed fetch. Unless it was refused, it may have acquired records which nobody has seen."""
        for partition in partitions:
            fetch = ShareFetchOp(
                self.now(), start, self.name, self._topic, partition, (), error[:ERROR_MAX], is_refused
            )
            self._recorder.record(fetch)

    async def process(
        self, fetches: Sequence[ShareFetchOp], renew: Callable[[Decisions], Awaitable[None]] | None = None
    ) -> Decisions:
        """Return the acknowledgements for one response. Raises MemberKilledError, and the errors of `renew`."""
        actions, lock_s = self._workload.actions, self._workload.lock_seconds
        if fetches and not self.is_draining:
            match self.rng.choices(list(actions), list(actions.values()))[0]:
                case "kill":
                    raise MemberKilledError
                case "close":
                    self.must_close = True
                    return {}
                case "expire":
                    await asyncio.sleep(lock_s * self.rng.uniform(0.9, 1.5))
                case "renew" if renew is not None:
                    await asyncio.sleep(lock_s * 0.6)
                    await renew({fetch: tuple("renew" for _ in fetch.records) for fetch in fetches})
                    await asyncio.sleep(lock_s * 0.6)
        return {fetch: tuple(map(self._decide, fetch.records)) for fetch in fetches}

    def _decide(self, record: Delivery) -> AcknowledgeName:
        if zlib.crc32(record.value.encode()) % POISON_EVERY == 0:
            return "release"
        return self.rng.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]

    @contextmanager
    def acknowledging(self, decisions: Decisions) -> Iterator[dict[int, tuple[OpStatus, str]]]:
        """Record the acknowledgements that the block sends. It adds the status and error of each partition."""
        start, results = self.now(), dict[int, tuple[OpStatus, str]]()
        try:
            yield results
        finally:
            for fetch, types in decisions.items():
                status, error = results.get(fetch.partition, ("info", "no result"))
                self._recorder.record(ShareAcknowledgeOp(self.now(), start, fetch, types, status, error[:ERROR_MAX]))
