"""The time until which a leader knows that the voters elect no other one (Raft thesis, 6.4.1).

The lease lasts for an election timeout after a majority has answered. Raft's own safety never depends on it; the
controller's promises to brokers do.

An answer may have waited in a socket while the leader's process was paused, and then says nothing about the present.
So a lease that has ended returns only when a majority has answered a round of heartbeats that began afterwards.
"""

from ottla.kraft.raft import election_timeout
from ottla.kraft.raft.core import Core
from ottla.kraft.raft.quorum import majority_value


def majority_contact_ms(core: Core, now_ms: int) -> int:
    """Return when a majority of the voters last answered this leader."""
    return majority_value(
        now_ms if voter == core.node_id else core.progress[voter].last_contact_ms for voter in core.voters
    )


def confirmed_round(core: Core) -> int:
    """Return the last round of heartbeats that a majority of the voters has answered."""
    return majority_value(
        core.reads.round if voter == core.node_id else core.progress[voter].acked_round for voter in core.voters
    )


def update_lease(core: Core, now_ms: int) -> None:
    """Extend the lease by the voters' answers. If it has ended, begin the round that brings it back."""
    if core.lease_round is None and now_ms >= core.lease_end_ms:
        core.lease_round = core.reads.begin_empty_round()
        for progress in core.progress.values():
            progress.heartbeat_due = True
    if core.lease_round is None or confirmed_round(core) >= core.lease_round:
        core.lease_round = None
        core.lease_end_ms = majority_contact_ms(core, now_ms) + election_timeout.shortest_election_timeout_ms(core)
