"""What the members of one group have done with its jobs, as far as they can know."""

from collections.abc import Iterable
from typing import NamedTuple

from ottla.v1 import messaging_pb2 as pb

JobId = tuple[int, int]
"""A partition and an offset."""


class LedgerState(NamedTuple):
    """The jobs at one moment."""

    acknowledged: int
    """Their acknowledgement was sent, so they may be finished."""
    confirmed: int
    """They are finished."""
    held: frozenset[JobId]
    """A worker is certain to have them."""
    returned: int
    """They were received and are not confirmed, and no worker can have them any more."""


class JobLedger:
    """Follows the deliveries and acknowledgements of Consume and Pull."""

    def __init__(self) -> None:
        self._jobs: dict[str, JobId] = {}
        self._acknowledged: set[JobId] = set()
        self._confirmed: set[JobId] = set()
        self._terms: dict[JobId, tuple[float, float]] = {}
        """Until when a worker is certain to have each job that is not confirmed, and until when it may have it."""

    def on_receive(self, records: Iterable[pb.ReceivedRecord], certain_until_s: float, at_most_until_s: float) -> None:
        """Record deliveries."""
        for received in records:
            job = self._jobs[received.ack_id] = received.partition, received.record.offset
            if job not in self._confirmed:
                self._terms[job] = certain_until_s, at_most_until_s

    def on_acknowledge(self, ack_ids: Iterable[str]) -> None:
        """Record that acknowledgements are about to be sent."""
        self._acknowledged.update(self._jobs[ack_id] for ack_id in ack_ids)

    def on_confirm(self, ack_ids: Iterable[str]) -> None:
        """Record that the cluster has confirmed acknowledgements."""
        for ack_id in ack_ids:
            self._confirmed.add(self._jobs[ack_id])
            self._terms.pop(self._jobs[ack_id], None)

    def state(self, now_s: float) -> LedgerState:
        """Return the present state."""
        held = {job for job, (certain_until_s, _) in self._terms.items() if now_s < certain_until_s}
        returned = sum(at_most_until_s < now_s for _, at_most_until_s in self._terms.values())
        return LedgerState(
            len(self._acknowledged), len(self._confirmed), frozenset(held - self._acknowledged), returned
        )
