"""Leader election: pre-vote, vote, and the leases that protect a healthy leader.

Raft paper, 5.2 and 5.4.1; thesis, 9.6 (pre-vote) and 4.2.3 (a server that has heard from a leader recently gives no
vote).
"""

from ottla.kraft.raft import election_timeout, roles
from ottla.kraft.raft.core import Core
from ottla.kraft.raft.membership import Member, Membership
from ottla.kraft.raft.messages import (
    Entry,
    EntryKind,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from ottla.kraft.raft.quorum import Tally, tally
from ottla.kraft.raft.ready import Role


def create_cluster(core: Core, address: str, now_ms: int) -> None:
    """Bootstrap a cluster. The first entry makes this node the only voter, so that it can elect itself, even after a
    crash.
    """
    assert not core.log.last_index, "a cluster can only be bootstrapped on an empty log"
    assert not core.membership.members, f"there are members already: {core.membership}"
    core.set_term(core.term + 1)
    founder = Membership.of(Member(core.node_id, address, directory_id=core.config.directory_id))
    core.append(Entry(1, core.term, EntryKind.MEMBERSHIP, founder.encode()))
    core.election_deadline_ms = now_ms


def tick(core: Core, now_ms: int) -> None:
    """Start an election if the election timeout has passed, or another one if there were not enough votes in time."""
    if core.role is Role.LEADER or now_ms < core.election_deadline_ms:
        return
    if _may_have_missed_heartbeats(core, now_ms):
        core.election_deadline_ms = now_ms + election_timeout.GRACE_MS
        return
    if not core.hard_state_is_durable:
        # Nobody has got this node's vote or request yet. With a slow disk, it would end each election before that.
        core.election_deadline_ms = now_ms + election_timeout.election_timeout_ms(core)
        return
    cause = _cause(core)
    if not core.may_campaign:
        roles.become_follower(core, core.term, None, now_ms, cause)
        return
    start_pre_vote(core, now_ms, cause)


def _may_have_missed_heartbeats(core: Core, now_ms: int) -> bool:
    """Return whether this process was held up and may have missed the leader's heartbeats."""
    return (
        core.role is Role.FOLLOWER
        and core.leader_id is not None
        and not core.leader_reported_dead
        and election_timeout.was_held_up(core, core.election_deadline_ms, now_ms)
    )


def _cause(core: Core) -> str:
    if core.leader_reported_dead:
        return f"node {core.leader_id}, the leader, is reported dead"
    if core.role is Role.FOLLOWER and core.leader_id is not None:
        return f"node {core.leader_id}, the leader, was silent"
    return "no leader is known" if core.role is Role.FOLLOWER else "not enough votes in time"


def start_pre_vote(core: Core, now_ms: int, cause: str) -> None:
    """Ask the voters whether an election would succeed, before starting one that disturbs the cluster."""
    roles.become_pre_candidate(core, now_ms, cause)
    if tally(core.voters, core.votes) is Tally.WON:
        start_election(core, now_ms, cause, transfer=False)
        return
    core.early.extend(
        PreVote(
            core.node_id,
            voter,
            core.term + 1,
            core.log.last_index,
            core.log.last_term,
            directory_ids=core.directory_ids_to(voter),
        )
        for voter in sorted(core.voters - {core.node_id})
    )


def start_election(core: Core, now_ms: int, cause: str, *, transfer: bool) -> None:
    """Start an election in the next term."""
    roles.become_candidate(core, now_ms, cause)
    core.late.extend(
        RequestVote(
            core.node_id,
            voter,
            core.term,
            core.log.last_index,
            core.log.last_term,
            transfer,
            directory_ids=core.directory_ids_to(voter),
        )
        for voter in sorted(core.voters - {core.node_id})
    )


def hard_state_saved(core: Core, now_ms: int) -> None:
    """Count a candidate's own vote once it is durable. The election timeout begins when a vote can be sent."""
    if core.vote is not None and core.role is not Role.LEADER and now_ms >= core.fast_retry_until_ms:
        # The voters may need as long to store their votes as the candidate did. A new term would void these votes.
        sync_ms = now_ms - core.campaign_started_ms if core.role is Role.CANDIDATE else 0
        core.election_deadline_ms = max(core.election_deadline_ms, now_ms + sync_ms + core.config.election_timeout_ms)
    if core.role is Role.FOLLOWER and core.leader_id is None and core.voters == {core.node_id}:
        # The only voter has nobody to wait for.
        core.election_deadline_ms = now_ms
    if core.role is Role.CANDIDATE and core.hard_state_is_durable and not core.votes.get(core.node_id):
        core.votes[core.node_id] = True
        _count_votes(core, now_ms)


def has_lease(core: Core, now_ms: int) -> bool:
    """Whether this node knows a leader with a valid lease, so that other candidates do not get its vote."""
    if core.role is Role.LEADER:
        return True
    return (
        core.leader_id is not None
        and not core.leader_reported_dead
        and now_ms < core.leader_contact_ms + election_timeout.min_election_timeout_ms(core)
    )


def may_vote(core: Core) -> bool:
    """Whether this node may vote. A node without a membership may not: it is new, or has lost its data directory with
    its votes and acknowledged entries.
    """
    return bool(core.membership.members)


def _lease_forbids(core: Core, candidate: int, now_ms: int) -> bool:
    """Whether a leader's lease denies the candidate the vote. A leader that requests votes has lost leadership, so its
    own lease does not count against it (bug R8).
    """
    return candidate != core.leader_id and has_lease(core, now_ms)


def on_pre_vote(core: Core, message: PreVote, now_ms: int) -> None:
    """Answer whether we would grant the vote. This changes neither term nor vote (bug R8).

    Two pre-candidates that grant each other's requests would both vote for themselves, and neither would win. So the
    one with the higher id gives up its current pre-vote. It waits a moment for the other's election, and so does a
    follower that knows its leader to be dead. No other timer changes.
    """
    granted = (
        may_vote(core)
        and message.term > core.term
        and not _lease_forbids(core, message.source, now_ms)
        and core.log.is_not_ahead_of(message.last_index, message.last_term)
    )
    gives_up = granted and core.role is Role.PRE_CANDIDATE and message.source < core.node_id
    if gives_up:
        core.votes[core.node_id] = False
    if gives_up or (granted and core.leader_reported_dead):
        core.election_deadline_ms = max(core.election_deadline_ms, now_ms + core.config.death_hint_jitter_max_ms)
    term = message.term if granted else core.term
    core.late.append(
        PreVoteResponse(core.node_id, message.source, term, granted, directory_ids=core.directory_ids_back(message))
    )


def on_pre_vote_response(core: Core, message: PreVoteResponse, now_ms: int) -> None:
    """Start an election when a majority would vote for us."""
    if core.role is not Role.PRE_CANDIDATE or not core.votes[core.node_id]:
        return
    if message.granted and message.term != core.term + 1:
        return
    core.votes[message.source] = message.granted
    if tally(core.voters, core.votes) is Tally.WON:
        start_election(core, now_ms, "a majority would vote for this node", transfer=False)


def ignores_vote_request(core: Core, message: RequestVote, now_ms: int) -> bool:
    """Whether to ignore a candidate that would disturb a healthy leader. An ignored request does not raise the term
    (Raft paper, 6).
    """
    return not message.transfer and _lease_forbids(core, message.source, now_ms)


def on_request_vote(core: Core, message: RequestVote, now_ms: int) -> None:
    """Vote, once per term, for a candidate whose log is at least as up-to-date as ours (Raft paper, 5.2, 5.4.1)."""
    granted = (
        may_vote(core)
        and message.term == core.term
        and core.vote in (None, message.source)
        and core.leader_id in (None, message.source)
        and core.log.is_not_ahead_of(message.last_index, message.last_term)
    )
    if granted:
        core.set_vote(message.source)
        core.election_deadline_ms = now_ms + roles.retry_timeout(core, now_ms, pre_vote=False)
    core.late.append(
        RequestVoteResponse(
            core.node_id, message.source, core.term, granted, directory_ids=core.directory_ids_back(message)
        )
    )


def on_request_vote_response(core: Core, message: RequestVoteResponse, now_ms: int) -> None:
    """Count a vote of the present term. A vote that arrives after the election has timed out resumes it."""
    if core.earlier_votes and message.granted and message.term == core.term:
        core.role, core.votes, core.earlier_votes = Role.CANDIDATE, core.earlier_votes, {}
    if core.role is not Role.CANDIDATE or message.term != core.term:
        return
    core.votes[message.source] = message.granted
    _count_votes(core, now_ms)


def _count_votes(core: Core, now_ms: int) -> None:
    if core.votes.get(core.node_id) and tally(core.voters, core.votes) is Tally.WON:
        votes = sorted(voter for voter, granted in core.votes.items() if granted)
        roles.become_leader(core, now_ms, f"elected by nodes {votes}")


def on_timeout_now(core: Core, message: TimeoutNow, now_ms: int) -> None:
    """Start an election without a pre-vote, because the leader transfers leadership to this node (Raft
    thesis, 3.10).
    """
    if core.role is Role.FOLLOWER and core.leader_id == message.source and core.may_campaign:
        start_election(core, now_ms, f"node {message.source} transfers leadership", transfer=True)


def peer_unreachable(core: Core, node_id: int, now_ms: int) -> None:
    """Start an election soon, because the leader's process was reported gone. This is safe even if the
    report is wrong.
    """
    if core.role is not Role.FOLLOWER or core.leader_id != node_id:
        return
    if not core.may_campaign:
        roles.become_follower(core, core.term, None, now_ms, f"node {node_id}, the leader, is reported dead")
        return
    config = core.config
    jitter = core.rng.randint(config.death_hint_jitter_min_ms, config.death_hint_jitter_max_ms)
    core.election_deadline_ms = min(core.election_deadline_ms, now_ms + jitter)
    if not core.leader_reported_dead:
        core.leader_reported_dead = True
        core.fast_retry_until_ms = now_ms + config.election_timeout_ms
