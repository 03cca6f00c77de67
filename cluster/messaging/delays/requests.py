"""Requests and events of the delay coordinator. Pure."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from ottla.cluster.coordination.step import CoordinatorStep, PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.messaging.delays.records import DelayKey, DelayRecord, DelayValue
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine


class StoreDelay(NamedTuple):
    """Store a request's records until they are due. A repeated request has no effect."""

    name: DelayKey
    value: DelayValue
    delay_ms: int | None
    """Replaces `value.due_ms` (see `DueTime`)."""

    @property
    def key(self) -> str:
        """Return the key of the partition's delays."""
        return str(self.name.target)

    def decide(
        self, machine: DelayStateMachine, pending_reply: PendingReply[None], now: Timestamps
    ) -> CoordinatorStep[DelayRecord]:
        """Store the records, unless the same request already waits."""
        name, value = str(self.name), self.value
        if name in machine.waiting:
            return CoordinatorStep[DelayRecord]().answer(pending_reply, None)
        if self.delay_ms is not None:
            value = msgspec.structs.replace(value, due_ms=now.wall_ms + self.delay_ms)
        return CoordinatorStep(records=[DelayRecord(name, value)]).answer(pending_reply, None)


class RepartitionDelay(NamedTuple):
    """Replace one batch by several, atomically, because the topic has more partitions now or its id is in use."""

    name: DelayKey
    parts: Sequence[tuple[DelayKey, DelayValue]]

    @property
    def key(self) -> str:
        """Return the key of the partition's delays."""
        return str(self.name.target)

    def decide(
        self, _machine: DelayStateMachine, pending_reply: PendingReply[None], _now: Timestamps
    ) -> CoordinatorStep[DelayRecord]:
        """Delete the old batch and store the new ones in one step."""
        records = [DelayRecord(str(self.name), None, stands_alone=False)]
        records += (DelayRecord(str(name), value, stands_alone=False) for name, value in self.parts)
        return CoordinatorStep(records=records).answer(pending_reply, None)


class FinishDelay(NamedTuple):
    """Mark batches as delivered, or as never to be delivered."""

    key: str
    names: Sequence[str]

    def steps(self, machine: DelayStateMachine, now: Timestamps) -> Iterator[CoordinatorStep[DelayRecord]]:
        """Yield the step that deletes them."""
        yield machine.delivered(self.key, self.names, now)
