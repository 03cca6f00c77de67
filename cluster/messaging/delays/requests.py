"""Requests and events of the delay coordinator. Pure."""

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from ottla.cluster.coordination.step import CoordinatorStep, PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.messaging.delays.entry_locks import EntryLock
from ottla.cluster.messaging.delays.receipts import RECEIPTS_KEY, batch_receipt_key
from ottla.cluster.messaging.delays.records import DelayKey, DelayRecord, DelayValue
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine
from ottla.errors import OttlaError
from ottla.records.transactions import ProducerIdAndEpoch


class StoreDelay(NamedTuple):
    """Store a request's records until they are due. A repeated request has no effect."""

    name: DelayKey
    value: DelayValue
    delay_ms: int | None
    """Replaces `value.due_ms` (see `DueTime`)."""
    producer: ProducerIdAndEpoch | None = None
    """Of the transaction to which the records belong."""

    @property
    def key(self) -> str:
        """Return the key of the partition's delays."""
        return str(self.name.target)

    def decide(
        self, machine: DelayStateMachine, pending_reply: PendingReply[None], now: Timestamps
    ) -> CoordinatorStep[DelayRecord]:
        """Store the records, unless the same request already waits, or was cancelled."""
        name, value = str(self.name), self.value
        if name in machine.waiting or machine.receipts.get(batch_receipt_key(name)):
            return CoordinatorStep[DelayRecord]().answer(pending_reply, None)
        if self.delay_ms is not None:
            value = msgspec.structs.replace(value, due_ms=now.wall_ms + self.delay_ms)
        return CoordinatorStep(records=[DelayRecord(name, value)], producer=self.producer).answer(pending_reply, None)


class ApplyChange(NamedTuple):
    """Write the records of a change, all or none. Its lock lasts until then, even if nobody waits for the answer."""

    records: Sequence[DelayRecord]
    lock: EntryLock
    on_applied: Callable[[], None] | None = None
    """Runs when the machine has applied the records, before anything else sees that."""

    @property
    def key(self) -> str:
        """Return the key under which its receipts expire."""
        return RECEIPTS_KEY

    def decide(
        self, machine: DelayStateMachine, pending_reply: PendingReply[None], now: Timestamps
    ) -> CoordinatorStep[DelayRecord]:
        """Write the records. If that fails and this coordinator stays, none of them is in the log."""
        machine.receipts.prepare((record.name for record in self.records), now.now_ms)
        self.lock.keep()
        records = [record._replace(stands_alone=False) for record in self.records]
        return CoordinatorStep(records, on_commit=self._applied, on_failure=self._end).answer(pending_reply, None)

    def _applied(self) -> CoordinatorStep[DelayRecord]:
        if self.on_applied is not None:
            self.on_applied()
        return self._end()

    def _end(self, _cause: OttlaError | None = None) -> CoordinatorStep[DelayRecord]:
        self.lock.release()
        return CoordinatorStep()


class FinishDelay(NamedTuple):
    """Mark batches as delivered, or as never to be delivered."""

    key: str
    names: Sequence[str]

    def steps(self, machine: DelayStateMachine, now: Timestamps) -> Iterator[CoordinatorStep[DelayRecord]]:
        """Yield the step that deletes them."""
        yield machine.delivered(self.key, self.names, now)
