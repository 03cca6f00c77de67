"""Election timeouts that adapt to a busy machine.

Each voter extends its election timeout by the delays that it observes in the leader's heartbeats, and reports the
timeout to the leader. The leader steps down when no majority has answered within the shortest of these timeouts, and
thus before any voter may start an election.
"""

from ottla.kraft.raft.core import Core

# If a deadline is handled this late, the process was held up, and the expected message may already be in a socket.
HELD_UP_MS = 50
# The deadline is then extended by this time, in which the process reads its sockets.
GRACE_MS = 100
# With each heartbeat, the remembered delay decreases by 1/16.
DELAY_DECAY_DIVISOR = 16


def leader_heard(core: Core, now_ms: int) -> None:
    """Update the observed delay after a heartbeat."""
    delay_ms = now_ms - core.leader_contact_ms - core.config.heartbeat_interval_ms
    core.delay_ms = max(delay_ms, core.delay_ms - core.delay_ms // DELAY_DECAY_DIVISOR - 1, 0)


def min_election_timeout_ms(core: Core) -> int:
    """Return how long the leader may be silent before this node may start an election. Until then it votes for no other
    candidate.
    """
    config = core.config
    delayed_ms = min(config.election_timeout_ms + core.delay_ms, config.delayed_election_timeout_ms)
    return max(config.election_timeout_ms, delayed_ms)


def election_timeout_ms(core: Core) -> int:
    """Return the election timeout with a random part of up to one base timeout, so that voters do not start elections
    at the same time.
    """
    return min_election_timeout_ms(core) + core.rng.randrange(core.config.election_timeout_ms)


def shortest_election_timeout_ms(core: Core) -> int:
    """Return the shortest timeout that the voters have reported; for those that have not reported one, the base timeout
    counts.
    """
    base_ms = core.config.election_timeout_ms
    reported = [core.progress[voter].min_election_timeout_ms for voter in core.voters if voter != core.node_id]
    return max(min(reported, default=base_ms), base_ms)


def was_held_up(core: Core, deadline_ms: int, now_ms: int) -> bool:
    """Return whether this process was held up when the deadline passed. The caller then extends the deadline; this
    happens only once in a row.
    """
    held_up = now_ms - deadline_ms >= HELD_UP_MS and not core.grace_given
    core.grace_given = held_up
    return held_up
