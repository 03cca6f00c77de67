"""Rules that the leader of the metadata quorum must follow. The numbers refer to docs/contributing/bugs.md.

Breaking one of them loses an entry only after several more faults with exact timing, so they are checked directly.
"""

from collections.abc import Sequence

from ottla.cluster.node.broker import Broker
from ottla.kraft.raft.messages import EntryKind
from ottla.kraft.raft.node import RaftNode


class RaftLeaderInvariants:
    """Checks what a leader commits, and when it changes the membership."""

    def __init__(self) -> None:
        # The highest commit index of any node at the last check.
        self._committed = 0
        # By term: what was already committed when its leader was first seen.
        self._inherited: dict[int, int] = {}

    def check_leaders(self, brokers: Sequence[Broker], never_damaged: Sequence[Broker]) -> None:
        """Check those of the running brokers that lead. Raises AssertionError."""
        for broker in brokers:
            raft = broker.driver.node
            if raft.leader_id == broker.node_id:
                self._check_commit_term(raft)
                _check_durable_majority(raft, never_damaged)
                _check_membership_changes(raft)
        self._committed = max([self._committed, *(broker.driver.node.commit_index for broker in brokers)])

    def _check_commit_term(self, raft: RaftNode) -> None:
        index = raft.commit_index
        if index > max(self._committed, self._inherited.setdefault(raft.term, index)) and index >= raft.first_index:
            term = raft.entry_at(index).term
            assert term == raft.term, (
                f"node {raft.leader_id} has committed entry {index} of term {term} without one of its own term "
                f"{raft.term} (R3)"
            )


def _check_durable_majority(raft: RaftNode, brokers: Sequence[Broker]) -> None:
    """Check that a majority has synced the committed entries. A voter that is not in `brokers` may have them."""
    if _uncommitted_changes(raft):
        return
    voters = raft.membership.voters
    lacking = [
        broker.node_id
        for broker in brokers
        if broker.node_id in voters and broker.driver.node.persisted_index < raft.commit_index
    ]
    assert 2 * len(lacking) < len(voters), (
        f"entry {raft.commit_index} is committed, but of the voters {sorted(voters)}, {lacking} have not synced it "
        "(R1, R12)"
    )


def _check_membership_changes(raft: RaftNode) -> None:
    for index in _uncommitted_changes(raft):
        if raft.entry_at(index).term == raft.term:
            label = f"node {raft.leader_id} changes the membership at index {index}"
            assert index == _uncommitted_changes(raft)[0], f"{label}, before the last change is committed (R9)"
            assert raft.commit_index < raft.first_index or raft.entry_at(raft.commit_index).term == raft.term, (
                f"{label}, before an entry of its term is committed (R9)"
            )


def _uncommitted_changes(raft: RaftNode) -> list[int]:
    indexes = range(raft.commit_index + 1, raft.last_index + 1)
    return [index for index in indexes if raft.entry_at(index).kind is EntryKind.MEMBERSHIP]
