"""The leader's side of replication (Raft paper, 5.3, 5.4.2), pipelined with flow control (thesis, 10.2)."""

from ottla.kraft.raft import election_timeout, leader_lease, roles
from ottla.kraft.raft.core import Core
from ottla.kraft.raft.errors import NotLeaderError, ProposalRefusedError, ProposalTooLargeError
from ottla.kraft.raft.messages import AppendEntries, AppendEntriesResponse, Entry, EntryKind, TimeoutNow
from ottla.kraft.raft.progress import Progress, ReplicationState
from ottla.kraft.raft.quorum import majority_value
from ottla.kraft.raft.ready import ChunkToSend, FollowerLostDataFact, Role


def require_leader(core: Core) -> None:
    """Raise NotLeaderError, with the leader that this node knows, unless this node is the leader."""
    if core.role is not Role.LEADER:
        known = "no leader is known" if core.leader_id is None else f"node {core.leader_id} is"
        raise NotLeaderError(
            f"node {core.node_id} is not the leader of term {core.term}; {known}", core.leader_id, core.term
        )


def propose(core: Core, kind: EntryKind, data: list[bytes]) -> tuple[int, int]:
    """Append entries in the present term. Returns (term, index of the last). Raises the errors of RaftNode.propose."""
    require_leader(core)
    if core.transfer_target is not None:
        raise ProposalRefusedError(
            f"node {core.node_id} is transferring leadership to node {core.transfer_target}; try again"
        )
    for command in data:
        if len(command) > core.config.max_entry_bytes:
            raise ProposalTooLargeError(
                f"a command of {len(command)} bytes exceeds the limit of {core.config.max_entry_bytes}"
            )
    first = core.log.last_index + 1
    entries = [Entry(first + position, core.term, kind, command) for position, command in enumerate(data)]
    size = sum(entry.size_bytes for entry in entries)
    if core.uncommitted_bytes and core.uncommitted_bytes + size > core.config.max_uncommitted_bytes:
        raise ProposalRefusedError(
            f"{core.uncommitted_bytes} bytes wait to be committed, the limit is "
            f"{core.config.max_uncommitted_bytes}; try again"
        )
    core.uncommitted_bytes += size
    for entry in entries:
        core.append(entry)
    return core.term, core.log.last_index


def tick(core: Core, now_ms: int) -> None:
    """Schedule heartbeats, and check that a majority still answers."""
    if now_ms >= core.heartbeat_deadline_ms:
        core.heartbeat_deadline_ms = now_ms + core.config.heartbeat_interval_ms
        for progress in core.progress.values():
            progress.heartbeat_due = True
    leader_lease.update_lease(core, now_ms)
    if now_ms >= core.quorum_deadline_ms:
        _check_quorum(core, now_ms)


def _check_quorum(core: Core, now_ms: int) -> None:
    """Step down if no majority of the voters has answered for an election timeout (bug R6)."""
    heard = leader_lease.majority_contact_ms(core, now_ms)
    due_ms = core.quorum_deadline_ms
    core.quorum_deadline_ms = heard + election_timeout.shortest_election_timeout_ms(core)
    if now_ms < core.quorum_deadline_ms:
        core.grace_given = False
    elif election_timeout.was_held_up(core, due_ms, now_ms):
        core.quorum_deadline_ms = now_ms + election_timeout.GRACE_MS
    else:
        roles.become_follower(core, core.term, None, now_ms, "no majority of the voters has answered")


def send_pending(core: Core, now_ms: int) -> None:
    """Send to every follower what it may receive now."""
    if core.commit_index >= core.term_start_index and core.reads.begin_round(core.commit_index):
        for progress in core.progress.values():
            progress.heartbeat_due = True
        _confirm_reads(core)
    for progress in core.progress.values():
        _send_to(core, progress, now_ms)


def _send_to(core: Core, progress: Progress, now_ms: int) -> None:
    if progress.next_index <= core.log.base_index and not progress.needs_snapshot:
        assert core.snapshot is not None, "the log was compacted without a snapshot"
        progress.send_snapshot(core.snapshot)
    while progress.can_send_entries(core.config.max_inflight_appends) and progress.next_index <= core.log.last_index:
        entries = core.log.slice(progress.next_index, core.log.last_index, core.config.max_append_bytes)
        _send_append(core, progress, progress.next_index - 1, entries)
        progress.sent_entries(entries[-1].index)
    if progress.needs_snapshot:
        _send_chunk(core, progress, now_ms)
    advanced = progress.state is ReplicationState.REPLICATE and progress.sent_commit_index < core.commit_index
    if progress.heartbeat_due or advanced:
        _send_heartbeat(core, progress)


def _send_append(core: Core, progress: Progress, previous_index: int, entries: tuple[Entry, ...]) -> None:
    progress.sent_commit_index = core.commit_index
    core.early.append(
        AppendEntries(
            core.node_id,
            progress.node_id,
            core.term,
            previous_index=previous_index,
            previous_term=core.log.term_at(previous_index),
            commit_index=core.commit_index,
            round=core.reads.round,
            entries=entries,
            directory_ids=core.directory_ids_to(progress.node_id),
        )
    )


def _send_heartbeat(core: Core, progress: Progress) -> None:
    """Send an empty AppendEntries that follows the last entry sent. If the follower refuses it, a message was lost."""
    progress.heartbeat_due = False
    if not progress.needs_snapshot:
        _send_append(core, progress, progress.next_index - 1, ())
        return
    core.early.append(
        AppendEntries(
            core.node_id,
            progress.node_id,
            core.term,
            previous_index=0,
            previous_term=0,
            commit_index=0,
            round=core.reads.round,
            directory_ids=core.directory_ids_to(progress.node_id),
        )
    )


def _send_chunk(core: Core, progress: Progress, now_ms: int) -> None:
    """Send the next chunk. One chunk is in flight at a time; it is repeated after an election timeout without a
    response.
    """
    sent = progress.chunk_sent_ms
    if sent is not None and now_ms < sent + core.config.election_timeout_ms:
        return
    assert core.snapshot is not None
    if progress.snapshot != core.snapshot:
        progress.send_snapshot(core.snapshot)
    offset = progress.snapshot_offset
    length = min(core.config.snapshot_chunk_bytes, core.snapshot.size_bytes - offset)
    progress.chunk_sent_ms = now_ms
    core.chunks_to_send.append(
        ChunkToSend(
            source=core.node_id,
            target=progress.node_id,
            term=core.term,
            snapshot=core.snapshot,
            offset=offset,
            length=length,
            directory_ids=core.directory_ids_to(progress.node_id),
        )
    )


def on_append_response(core: Core, message: AppendEntriesResponse, now_ms: int) -> None:
    """Process a follower's response to entries or a heartbeat."""
    progress = core.progress.get(message.source)
    if core.role is not Role.LEADER or progress is None:
        return
    progress.last_contact_ms = now_ms
    progress.min_election_timeout_ms = message.min_election_timeout_ms
    if message.round > progress.acked_round:
        progress.acked_round = message.round
        _confirm_reads(core)
    leader_lease.update_lease(core, now_ms)
    if message.success:
        _accepted(core, progress, message.index, now_ms)
    else:
        _refused(core, progress, message)


def _accepted(core: Core, progress: Progress, index: int, now_ms: int) -> None:
    advanced = progress.matched(index)
    if progress.state is ReplicationState.PROBE:
        progress.replicate()
    elif progress.needs_snapshot and progress.match_index >= core.log.base_index:
        progress.probe(progress.match_index + 1)
    if advanced:
        advance_commit(core, now_ms)
        send_timeout_now_if_caught_up(core, progress)


def _refused(core: Core, progress: Progress, message: AppendEntriesResponse) -> None:
    if progress.needs_snapshot:
        return
    if message.last_index < progress.match_index:
        core.facts.append(FollowerLostDataFact(progress.node_id, progress.match_index, message.last_index))
        progress.match_index = 0
    elif _is_stale(progress, message.index):
        return
    agreed = core.log.find_conflict_by_term(message.hint_index, message.hint_term)
    # Go back by at least one entry. If only the base is left to compare, a snapshot follows.
    progress.probe(min(agreed, message.hint_index, max(message.index - 1, 0)) + 1)


def _is_stale(progress: Progress, previous_index: int) -> bool:
    """Return whether later responses have overtaken this refusal."""
    if progress.state is ReplicationState.PROBE:
        return previous_index != progress.next_index - 1
    return previous_index <= progress.match_index


def snapshot_installed(core: Core, progress: Progress, index: int, now_ms: int) -> None:
    """Continue with log entries after a follower has installed a snapshot up to `index`."""
    progress.matched(index)
    progress.probe(progress.match_index + 1)
    progress.heartbeat_due = True
    advance_commit(core, now_ms)


def advance_commit(core: Core, now_ms: int) -> None:
    """Commit the entries that a majority has, but only if the last one is of the present term (Raft paper, 5.4.2; bug
    R3).
    """
    index = majority_value(
        core.durability.persisted_index if voter == core.node_id else core.progress[voter].match_index
        for voter in core.voters
    )
    if index <= core.commit_index or core.log.term_at(index) != core.term:
        return
    committed = core.log.slice(core.commit_index + 1, index)
    core.uncommitted_bytes = max(core.uncommitted_bytes - sum(entry.size_bytes for entry in committed), 0)
    core.commit_to(index)
    if any(entry.kind is EntryKind.MEMBERSHIP for entry in committed):
        _membership_committed(core, now_ms)


def _membership_committed(core: Core, now_ms: int) -> None:
    """Notify removed members one last time. A leader that has removed itself steps down (Raft paper, 6)."""
    for progress in core.progress.values():
        if progress.state is ReplicationState.REPLICATE and (
            not core.is_voter or core.membership.find(progress.node_id) is None
        ):
            _send_to(core, progress, now_ms)
    roles.follow_membership(core, now_ms)
    if not core.is_voter:
        _transfer_to_successor(core)
        roles.become_follower(core, core.term, None, now_ms, "removed from the voters")


def _transfer_to_successor(core: Core) -> None:
    """Have the voter with the longest log start an election at once when a leader leaves (Raft thesis, 4.2.2)."""
    best = max(core.voters, key=lambda voter: (core.progress[voter].match_index, -voter))
    core.early.append(TimeoutNow(core.node_id, best, core.term, directory_ids=core.directory_ids_to(best)))


def _confirm_reads(core: Core) -> None:
    core.reads.confirm(leader_lease.confirmed_round(core))


def send_timeout_now_if_caught_up(core: Core, progress: Progress) -> None:
    """Let the target of a leadership transfer start an election as soon as it has all entries (thesis, 3.10)."""
    if core.transfer_target == progress.node_id and progress.match_index == core.log.last_index:
        core.early.append(
            TimeoutNow(core.node_id, progress.node_id, core.term, directory_ids=core.directory_ids_to(progress.node_id))
        )
