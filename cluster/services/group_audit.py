"""Reports the deletion of groups and offsets, and resets of offsets, to the audit log."""

import asyncio
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError, NotCoordinatorError
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.security.audit.changes import UNCONFIRMED
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import Caller
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock

HOUR_MS = 3_600_000
ADVANCES_PER_HOUR = 20
"""How many commits that only advance offsets are reported for one client and group. Consumers that assign their
partitions themselves commit like a reset every few seconds, and would push all other events out of the log.
"""
CLIENTS_MAX = 10_000

Offsets = Mapping[OffsetPartition, CommittedOffset]


class GroupAudit:
    """Wraps changes of groups, and runs `on_audit_event` for those that were made or may have been made."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._hour = 0
        self._advances: Counter[int] = Counter()
        """By a hash of the client and the group, because their names may be long."""
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()

    @contextmanager
    def changing(self, kind: AuditKind, caller: Caller, group_id: str, detail: str = "") -> Iterator[None]:
        """Report the change that the block makes, unless the coordinator refuses it."""
        resource = f"group:{group_id}"
        try:
            yield
        except asyncio.CancelledError, CoordinatorNotAvailableError, NotCoordinatorError:
            self.on_audit_event.run(AuditEvent.of_caller(kind, caller, resource=resource, detail=UNCONFIRMED + detail))
            raise
        self.on_audit_event.run(AuditEvent.of_caller(kind, caller, resource=resource, detail=detail))

    def resetting(self, caller: Caller, group_id: str, old: Offsets, new: Offsets) -> AbstractContextManager[None]:
        """Report a commit of a client that is no member of the group."""
        before = {partition: old[partition].offset if partition in old else -1 for partition in new}
        moved = {partition: new[partition].offset for partition in new if new[partition].offset != before[partition]}
        rewinds = any(offset < before[partition] for partition, offset in moved.items())
        if not moved or not (rewinds or self._count_advance(caller, group_id) <= ADVANCES_PER_HOUR):
            return nullcontext()
        detail = ", ".join(
            f"{partition.topic}-{partition.partition} from {before[partition]} to {offset}"
            for partition, offset in moved.items()
        )
        return self.changing(AuditKind.OFFSETS_RESET, caller, group_id, detail)

    def _count_advance(self, caller: Caller, group_id: str) -> int:
        hour = self._clock.wall_ms() // HOUR_MS
        if hour != self._hour or len(self._advances) >= CLIENTS_MAX:
            self._hour = hour
            self._advances.clear()
        client = hash((caller, group_id))
        self._advances[client] += 1
        return self._advances[client]
