"""All transaction coordinators on this broker."""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol
from weakref import WeakValueDictionary

from ottla.cluster.coordination.errors import (
    CoordinatorError,
    CoordinatorLoadInProgressError,
    CoordinatorNotAvailableError,
)
from ottla.cluster.coordination.replicas import Replicas, ServablePartitions
from ottla.cluster.coordination.runtime import CoordinatorRuntime
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.coordination.state_machine import CoordinatorRequest
from ottla.cluster.counters import TransactionCounters
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.settings.dynamic_config import DynamicConfig
from ottla.cluster.transactions.core.coordinator import IDS_PER_STEP, TransactionCoordinator
from ottla.cluster.transactions.core.errors import CoordinatorFullError, ProducerIdNeededError
from ottla.cluster.transactions.core.requests import ExpireIds
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.common.rounds import yield_to_loop
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC
from ottla.storage.producers.errors import ConcurrentTransactionsError

log = get_logger("transactions")

TransactionShard = CoordinatorShard[TransactionCoordinator]

WAIT_S = 0.5
"""How long a request waits for the markers of the last transaction, or for the coordinator to load. A client that gets
the error instead pauses for longer than these usually take."""
COMMIT_TIMEOUT_S = 5.0
EXPIRY_CHECK_S = 30.0


class ProducerIds(Protocol):
    """Allocates producer ids."""

    async def next(self, time_left_s: float | None) -> int:
        """Return an unused id. Raises OttlaError."""
        ...


class TransactionCoordinators:
    """Runs the coordinator of each transactional id whose partition this broker leads."""

    def __init__(
        self,
        replicas: Replicas,
        served: ServablePartitions,
        clock: Clock,
        config: DynamicConfig,
        producer_ids: ProducerIds,
    ) -> None:
        self.runtime = CoordinatorRuntime[TransactionCoordinator](TRANSACTIONS_TOPIC, self, replicas, served, clock)
        self.counters = TransactionCounters()
        self._clock = clock
        self._config = config
        self._producer_ids = producer_ids
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._changed = WeakValueDictionary[str, asyncio.Event]()
        self.runtime.on_committed.add(self._records_committed)
        self.runtime.on_loaded.add(self._loaded)

    def new_machine(self) -> TransactionCoordinator:
        """Return a coordinator without ids."""
        return TransactionCoordinator(self.counters)

    async def run_coordinators(self) -> None:
        """Load new shards and expire transactional ids until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.runtime.run_shards())
            while True:
                await asyncio.sleep(EXPIRY_CHECK_S)
                for shard in self.runtime.served():
                    await self._expire_ids(shard)

    def roles_changed(self, image: MetadataImage) -> None:
        """Open and close shards after the replicas have taken the roles in an image."""
        self.runtime.roles_changed(image)

    def lease_ended(self) -> None:
        """Close all shards."""
        self.runtime.lease_ended()

    async def _expire_ids(self, shard: TransactionShard) -> None:
        request, expired = ExpireIds(self._config.value("transactional.id.expiration.ms")), IDS_PER_STEP
        # The next check handles a shard that is loading, moving or short of replicas now.
        with suppress(CoordinatorError):
            while expired == IDS_PER_STEP and self._clock.may_delete:
                expired = await shard.call_within(request, COMMIT_TIMEOUT_S)
                await yield_to_loop()

    async def call[AnswerT](
        self, request: CoordinatorRequest[TransactionCoordinator, AnswerT], *, waits: bool = True
    ) -> AnswerT:
        """Return the answer of the id's coordinator on this broker. Raises CoordinatorError and the request's errors.

        Pass `waits=False` for a request that could be mistaken for one of the next transaction if it were delayed.
        """
        shard = self.runtime.shard(request.key)
        deadline_s = asyncio.get_running_loop().time() + WAIT_S
        while True:
            changed = self._changed.setdefault(request.key, asyncio.Event())
            try:
                return await shard.call_within(request, COMMIT_TIMEOUT_S)
            except ProducerIdNeededError:
                shard.machine.supply_producer_id(await self._new_producer_id())
            except CoordinatorFullError as error:
                self._limited_log.write(
                    logging.WARNING, "transaction coordinator is full", id=request.key, error=str(error)
                )
                raise
            except (ConcurrentTransactionsError, CoordinatorLoadInProgressError) as error:
                if not waits or asyncio.get_running_loop().time() >= deadline_s:
                    raise
                try:
                    async with asyncio.timeout_at(deadline_s):
                        await changed.wait()
                except TimeoutError:
                    raise error from None

    async def _new_producer_id(self) -> int:
        try:
            return await self._producer_ids.next(COMMIT_TIMEOUT_S)
        except OttlaError as error:
            raise CoordinatorNotAvailableError(f"no producer id is available: {error}") from error

    def wake_requests(self, transactional_id: str) -> None:
        """Let the waiting requests of an id try again, in the next iteration of the event loop."""
        changed = self._changed.pop(transactional_id, None)
        if changed is not None:
            changed.set()

    def _records_committed(
        self, _coordinator: TransactionCoordinator, transactional_id: str, records: Sequence[object]
    ) -> None:
        if records:
            self.wake_requests(transactional_id)

    def _loaded(self) -> None:
        # Sorted, because the order of a weak dictionary depends on the garbage collector.
        for transactional_id in sorted(self._changed):
            self.wake_requests(transactional_id)
