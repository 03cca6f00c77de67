"""Lets all readers at the same position share one wait for the next record, so that idle readers cost nothing."""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from ottla.cluster.messaging.log_access.batch_read import BatchRead
from ottla.cluster.messaging.log_access.dependencies import ReadDependencies, Supervisor
from ottla.cluster.messaging.log_access.lost_records import confirmed_loss
from ottla.cluster.messaging.log_access.partition_leader_client import ReadBatches
from ottla.cluster.messaging.reading.open_batches import OpenBatches, shared_batches
from ottla.common.callbacks import Callbacks
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal

OnReadable = Callable[[int, OpenBatches | None, Refusal | None], None]
"""Gets the partition, its new batches if they are small, and any error. Each reader raises an exception of its own."""

_ABORTED = Refusal(ErrorCode.BROKER_NOT_AVAILABLE, "this node has stopped reading: continue at another one", True)


class _Wait(NamedTuple):
    task: asyncio.Task[None]
    read: BatchRead
    callbacks: Callbacks[int, OpenBatches | None, Refusal | None]


class RecordWaits:
    """The waits of one node. They pass small reads on, because reading and decoding are half the cost of a response."""

    def __init__(self, dependencies: ReadDependencies, supervisor: Supervisor) -> None:
        self._node = dependencies
        self._supervisor = supervisor
        self._waits: dict[ReadBatches, _Wait] = {}
        """Each has at least one callback."""

    def __len__(self) -> int:
        return len(self._waits)

    def add_waiter(self, query: ReadBatches, on_readable: OnReadable) -> BatchRead:
        """Call `on_readable` once, when the query has an outcome. Returns the shared read. Raises NotServingError."""
        if query not in self._waits:
            callbacks: Callbacks[int, OpenBatches | None, Refusal | None] = Callbacks()
            read = BatchRead(self._node, query)
            task = self._supervisor.supervise(self._wait(query, read, callbacks), f"the readers of {query.topic}")
            self._waits[query] = _Wait(task, read, callbacks)
        wait = self._waits[query]
        wait.callbacks.add(on_readable)
        return wait.read

    def remove_waiter(self, query: ReadBatches, on_readable: OnReadable) -> None:
        """Forget a callback that has not been called."""
        callbacks = self._waits[query].callbacks
        callbacks.discard(on_readable)
        if not callbacks:
            self._waits.pop(query).task.cancel()

    async def _wait(
        self, query: ReadBatches, read: BatchRead, callbacks: Callbacks[int, OpenBatches | None, Refusal | None]
    ) -> None:
        refusal: Refusal | None = _ABORTED
        shared = None
        try:
            while not confirmed_loss(self._node.metadata_view.image, query.topic, query.partition, query.offset):
                fetched = await read.fetch_batches()
                if len(fetched.batches):
                    shared = await shared_batches(fetched, query.offset)
                    break
            refusal = None
        except OttlaError as error:
            refusal = Refusal.of(error)
        finally:
            if callbacks:
                del self._waits[query]
                callbacks.run(query.partition, shared, refusal)
