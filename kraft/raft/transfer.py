"""Leadership transfer (Raft thesis, 3.10)."""

from ottla.kraft.raft.core import Core
from ottla.kraft.raft.errors import MembershipChangeError, ProposalRefusedError
from ottla.kraft.raft.replication import require_leader, send_timeout_now_if_caught_up


def transfer_leadership(core: Core, target: int, now_ms: int) -> None:
    """Refuse further proposals, bring the target up to date, then let it start an election. Raises the errors of
    RaftNode.transfer_leadership.
    """
    require_leader(core)
    if target == core.node_id:
        return
    if target not in core.voters:
        raise MembershipChangeError(f"node {target} cannot lead: it is not one of the voters {sorted(core.voters)}")
    if core.transfer_target is not None and core.transfer_target != target:
        raise ProposalRefusedError(f"leadership is already being transferred to node {core.transfer_target}; try again")
    core.transfer_target = target
    core.transfer_deadline_ms = now_ms + core.config.election_timeout_ms
    send_timeout_now_if_caught_up(core, core.progress[target])


def tick(core: Core, now_ms: int) -> None:
    """Abort a transfer that takes longer than an election timeout: this leader continues."""
    if core.transfer_target is not None and now_ms >= core.transfer_deadline_ms:
        core.transfer_target = None
