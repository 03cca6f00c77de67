"""The I/O layer of a `RaftNode`: one task steps the node and performs its output, another one writes to the disk.

During an fsync the node continues to step and to send the messages that need not wait for it. So a slow disk neither
silences a leader nor makes followers start an election (etcd #7617). Messages that must wait for the disk are sent in
order afterwards, and one fsync serves all steps made in the meantime.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Container, Sequence
from contextlib import suppress
from random import Random
from typing import Protocol

from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError, first_error
from ottla.kraft.proposals import PendingReads, Proposals
from ottla.kraft.raft.config import RaftConfig
from ottla.kraft.raft.errors import NotLeaderError, ProposalRefusedError
from ottla.kraft.raft.membership import NOBODY, Membership, MembershipChange
from ottla.kraft.raft.messages import AnyMessage, Entry, SnapshotMeta
from ottla.kraft.raft.node import RaftNode
from ottla.kraft.raft.ready import LeadershipFact, MembershipFact, Ready, Role
from ottla.kraft.raft.status import RaftStatus
from ottla.kraft.snapshot_file import describe
from ottla.kraft.store import RaftStore
from ottla.kraft.store_writer import StoreWriter
from ottla.kraft.transport import RaftTransport

log = get_logger("raft")

# The maximum number of queued incoming messages. Further ones are dropped: Raft repeats those that matter.
INBOX_MESSAGES = 4096
# The number of messages processed before the clock and the outboxes are checked again.
MESSAGES_PER_STEP = 256


class RaftStorageError(OttlaError):
    """The metadata log had an I/O error: the node acknowledges nothing more and stops (bug S1)."""

    code = ErrorCode.KAFKA_STORAGE_ERROR


class MetadataStateMachine(Protocol):
    """The state machine that the log is applied to. All calls come from the driver's task, in the order of the log."""

    def apply(self, entries: Sequence[Entry]) -> None:
        """Apply committed entries, of every kind and without gaps."""
        ...

    def snapshot(self) -> bytes:
        """Return the whole state after the last applied entry."""
        ...

    def restore(self, data: bytes, index: int, term: int) -> None:
        """Replace the state with a snapshot as of this entry."""
        ...


class RaftDriver:
    """Runs Raft for this node, on its metadata log.

    Create it inside a running event loop, then call `run_raft`; all other methods are called from the same loop.
    """

    def __init__(
        self,
        config: RaftConfig,
        store: RaftStore,
        transport: RaftTransport,
        machine: MetadataStateMachine,
        initial_membership: Membership = NOBODY,
        *,
        rng: Random,
        snapshot_log_bytes: int = 4 << 20,
    ) -> None:
        """Restore the node from its store.

        `initial_membership` applies while the log names no members. A snapshot is taken whenever entries of
        `snapshot_log_bytes` have been applied.
        """
        self._loop = asyncio.get_running_loop()
        self._config = config
        self._store = store
        self._wake = asyncio.Event()
        self._writer = StoreWriter(store, self._wake.set)
        self._transport = transport
        self._machine = machine
        self.on_leadership: Callbacks[LeadershipFact] = Callbacks()
        """Runs when this node's role or the leader that it knows has changed."""
        self.on_membership: Callbacks[Membership] = Callbacks()
        """Runs at the start and when the members have changed, with all nodes to connect to. They include a member that
        is being removed.
        """
        self.on_shortage: Callbacks[bool] = Callbacks()
        """Runs with True when the disk has become too full for the log, so that this node accepts no new entries, and
        with False when there is space again.
        """
        self._snapshot_log_bytes = snapshot_log_bytes
        self._node = RaftNode(config, store.restored(), initial_membership, now_ms=self._now_ms(), rng=rng)
        self._inbox: deque[AnyMessage] = deque()
        self._unreachable_peers: dict[int, None] = {}  # Hints that wait until the inbox is empty.
        self._stopping = False  # Whether `stop` was called.
        self._stopped: str | None = None  # Why `run_raft` has ended; None until then.
        self._after_persist: deque[tuple[int, tuple[AnyMessage, ...]]] = deque()
        """Messages that wait for the Persist with this sequence, in order. None is sent before that is reported."""
        self._handed_sequence = 0  # That of the last Persist that the writer has got.
        self._reported_sequence = 0  # The node knows that this Persist is durable. It is at most `_handed_sequence`.
        self._shortages = 0  # The writer's `shortages` as of the last step.
        self._proposals = Proposals()
        self._reads = PendingReads()
        self._proposals_deadline_ms: int | None = None
        """When the proposals of a lost leadership fail; None on a leader."""
        self._avoided: Container[int] = ()
        self._bytes_since_snapshot = 0
        self._membership: Membership | None = None  # The last one that `on_membership` has reported.
        self.dropped_messages = 0
        """The number of messages that arrived when the inbox was full."""

    def create_cluster(self, address: str) -> None:
        """Bootstrap a cluster whose only voter is this node, reached at `address`. The log must be empty."""
        self._node.create_cluster(address, self._now_ms())
        self._wake.set()

    @property
    def node_id(self) -> int:
        """This node's id."""
        return self._config.node_id

    @property
    def node(self) -> RaftNode:
        """The consensus core, for reading: role, term, leader, indexes, membership."""
        return self._node

    @property
    def write_in_progress(self) -> int | None:
        """The number of the oldest write that is not durable yet. None if there is none, or if it waits for space."""
        done = self._writer.persisted_sequence
        return done + 1 if done < self._handed_sequence and not self._writer.shortages else None

    def status(self) -> RaftStatus:
        """Return the state for operators; contact times are those of `loop.time()` in milliseconds."""
        return self._node.status()

    def receive(self, message: AnyMessage) -> None:
        """Accept a message from another node. It is dropped when the inbox is full."""
        if len(self._inbox) >= INBOX_MESSAGES or self._stopping:
            self.dropped_messages += 1
            return
        self._inbox.append(message)
        self._wake.set()

    def peer_unreachable(self, node_id: int) -> None:
        """Record that a peer's process is gone (connection refused). This is a hint: a wrong one does no harm.

        Repeat the call while the process stays gone, because a message that was still in transit cancels the hint.
        """
        self._unreachable_peers[node_id] = None
        self._wake.set()

    def propose(self, commands: Sequence[bytes]) -> Awaitable[int]:
        """Append commands as consecutive entries. The awaitable returns the index of the last one once it is applied on
        this node.

        Raises NotLeaderError, ProposalRefusedError, ProposalTooLargeError at once. The awaitable raises
        NotLeaderError when another leader took over: the message says whether the outcome is known.
        """
        self._check_running()
        term, index = self._node.propose(commands, self._now_ms())
        self._wake.set()
        return self._proposals.add_waiter(term, index)

    def propose_membership(self, change: MembershipChange) -> Awaitable[int]:
        """Change the membership by one step. The result is available when the change is committed and applied here.

        Raises NotLeaderError, MembershipBusyError (try again), MembershipChangeError at once.
        """
        self._check_running()
        term, index = self._node.propose_membership(change, self._now_ms())
        self._wake.set()
        return self._proposals.add_waiter(term, index)

    def read(self) -> Awaitable[int]:
        """Begin a linearizable read. The awaitable completes when everything committed before this call is applied on
        this node, and a majority has confirmed that it is still the leader.

        Raises NotLeaderError, at once or from the awaitable.
        """
        self._check_running()
        read_id = self._node.request_read(self._now_ms())
        self._wake.set()
        return self._reads.add_waiter(read_id)

    def transfer_leadership(self, target: int | None = None) -> None:
        """Transfer leadership to a voter (None: the most up-to-date one); aborted after an election timeout.

        Raises NotLeaderError, MembershipChangeError, ProposalRefusedError.
        """
        self._check_running()
        now_ms = self._now_ms()
        self._node.transfer_leadership(self._best_successor() if target is None else target, now_ms)
        self._wake.set()

    def give_up_leadership(self) -> None:
        """Transfer the leadership, if this node has it. A leader that cannot write must do this, because its heartbeats
        keep any other node from being elected.
        """
        if self._node.role is Role.LEADER:
            with suppress(ProposalRefusedError):
                # A transfer is under way already.
                self._node.transfer_leadership(self._best_successor(), self._now_ms())
            self._wake.set()

    def avoid_as_leaders(self, node_ids: Container[int]) -> None:
        """Let a transfer of leadership without a target choose these voters only if no other one answers."""
        self._avoided = node_ids

    def _best_successor(self) -> int:
        """Return the most up-to-date voter, preferring those that answer and are not avoided; or else this node."""
        status = self._node.status()
        voters = {member.node_id for member in status.members if member.voter}
        answered_since_ms = self._now_ms() - self._config.election_timeout_ms
        ranking = [
            (
                follower.node_id not in self._avoided and follower.last_contact_ms >= answered_since_ms,
                follower.match_index,
                follower.last_contact_ms,
                follower.node_id,
            )
            for follower in status.followers
            if follower.node_id in voters
        ]
        return max(ranking)[-1] if ranking else status.node_id

    def stop(self) -> None:
        """End `run_raft` after the writes that are already queued."""
        self._stopping = True
        self._wake.set()

    def _check_running(self) -> None:
        if self._stopping or self._stopped is not None:
            raise NotLeaderError(f"node {self._config.node_id} is stopped: {self._stopped or 'it is shutting down'}")

    async def run_raft(self) -> None:
        """Drive the node until `stop`. Raises RaftStorageError after an I/O error: the process should then end."""
        error: BaseException | None = None
        try:
            self._restore_state()
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._writer.run_writes())
                await self._run_until_stopped()
                self._writer.stop()
        except* (OSError, OttlaError) as group:
            error = first_error(group)
        finally:
            self._stopped = "it was stopped" if self._stopping else f"it failed: {error}"
            self._proposals.fail_all("this node stopped")
            self._reads.fail_all("this node stopped")
        if error is not None:
            raise RaftStorageError(f"node {self._config.node_id} stops, its metadata log failed: {error}") from error

    def _restore_state(self) -> None:
        snapshot = self._store.snapshot
        if snapshot is not None:
            self._machine.restore(self._store.snapshot_data(), snapshot.index, snapshot.term)
        self._report_membership()

    async def _run_until_stopped(self) -> None:
        while not self._stopping:
            more = self._run_once()
            if more or self._inbox:
                await asyncio.sleep(0)
                continue
            # `_now_ms` rounds down, so wake up half a millisecond later: the deadline has then certainly passed.
            deadline = self._loop.call_at((self._next_deadline_ms() + 0.5) / 1000, self._wake.set)
            try:
                await self._wake.wait()
            finally:
                deadline.cancel()
                self._wake.clear()

    def _next_deadline_ms(self) -> int:
        deadline_ms = self._node.next_deadline()
        return deadline_ms if self._proposals_deadline_ms is None else min(deadline_ms, self._proposals_deadline_ms)

    def _run_once(self) -> bool:
        """Process incoming messages, advance the time, and perform the node's output. Returns whether there is more to
        do at once.
        """
        node, now_ms = self._node, self._now_ms()
        if self._writer.persisted_sequence > self._reported_sequence:
            self._reported_sequence = self._writer.persisted_sequence
            node.persisted(self._reported_sequence, now_ms)
            self._send_after_persist()
        for _ in range(min(len(self._inbox), MESSAGES_PER_STEP)):
            node.step(self._inbox.popleft(), now_ms)
        if not self._inbox:
            # Do this after the messages: what a leader sent before its process ended must not cancel the hint.
            for node_id in self._unreachable_peers:
                node.peer_unreachable(node_id, now_ms)
            self._unreachable_peers.clear()
        if now_ms >= node.next_deadline():
            node.tick(now_ms)
        if self._writer.shortages != self._shortages:
            self._shortages_changed()
        self._expire_proposals(now_ms)
        ready = node.ready()
        self._perform(ready)
        return ready.more

    def _shortages_changed(self) -> None:
        before, self._shortages = self._shortages, self._writer.shortages
        if bool(before) is not bool(self._shortages):
            self.on_shortage.run(bool(self._shortages))
        if self._shortages:
            self.give_up_leadership()

    def _perform(self, ready: Ready) -> None:
        """Perform the output in the order of `kraft.raft.ready`: early messages, writes, messages that wait for them,
        applies.
        """
        for message in ready.send:
            self._transport.send(message)
        for chunk in ready.chunks_to_send:
            data = self._store.read_chunk(chunk)
            if data is not None:
                self._transport.send(chunk.message(data))
        for received in ready.chunks_received:
            self._store.write_chunk(received)
        if ready.persist is not None:
            self._handed_sequence = ready.persist.sequence
            self._writer.persist(ready.persist)
        if ready.send_after_persist:
            self._after_persist.append((self._handed_sequence, ready.send_after_persist))
            self._send_after_persist()
        self._report_facts(ready)
        if ready.restore is not None:
            self._restore(ready.restore)
        if ready.apply:
            self._apply(ready.apply)
        self._reads.confirmed(ready.reads)
        self._reads.applied(self._node.applied_index)

    def _send_after_persist(self) -> None:
        while self._after_persist and self._after_persist[0][0] <= self._reported_sequence:
            for message in self._after_persist.popleft()[1]:
                self._transport.send(message)

    def _apply(self, entries: Sequence[Entry]) -> None:
        self._machine.apply(entries)
        self._node.applied(entries[-1].index)
        self._proposals.applied(entries)
        self._bytes_since_snapshot += sum(entry.size_bytes for entry in entries)
        if self._bytes_since_snapshot >= self._snapshot_log_bytes:
            self.take_snapshot()

    def _restore(self, snapshot: SnapshotMeta) -> None:
        log.info("snapshot installed", index=snapshot.index, term=snapshot.term)
        self._machine.restore(self._store.snapshot_data(), snapshot.index, snapshot.term)
        self._node.applied(snapshot.index)
        self._proposals.restored(snapshot)
        self._bytes_since_snapshot = 0

    def take_snapshot(self) -> None:
        """Write a snapshot of the applied state, and then compact the log. One snapshot is written at a time."""
        if self._writer.saving_snapshot or not self._node.applied_index:
            return
        index, term, membership = self._node.snapshot_position()
        if self._node.snapshot is not None and index <= self._node.snapshot.index:
            return
        data = self._machine.snapshot()
        self._bytes_since_snapshot = 0
        self._writer.save_snapshot(describe(index, term, membership, data), data, self._snapshot_saved)

    def _snapshot_saved(self, snapshot: SnapshotMeta) -> int:
        """Record that a snapshot is durable. Returns the new first index of the log."""
        self._node.compact(snapshot)
        return self._node.first_index

    def _report_facts(self, ready: Ready) -> None:
        for fact in ready.facts:
            if isinstance(fact, LeadershipFact):
                self._leadership_changed(fact)
            elif isinstance(fact, MembershipFact):
                self._report_membership()
            else:
                log.error(
                    "a follower has lost data that it had acknowledged",
                    follower=fact.node_id,
                    acknowledged_index=fact.acknowledged_index,
                    last_index=fact.last_index,
                )

    def _leadership_changed(self, fact: LeadershipFact) -> None:
        log.info(
            "quorum role",
            node=self._config.node_id,
            role=fact.role.value,
            term=fact.term,
            leader=fact.leader_id,
            cause=fact.cause,
        )
        if fact.role is Role.LEADER:
            self._proposals_deadline_ms = None
        elif len(self._proposals) and self._proposals_deadline_ms is None:
            self._proposals_deadline_ms = fact.now_ms + 2 * self._config.election_timeout_ms
        self.on_leadership.run(fact)

    def _expire_proposals(self, now_ms: int) -> None:
        """Fail the proposals whose outcome is unknown two election timeouts after this node has lost leadership."""
        if self._proposals_deadline_ms is not None and now_ms >= self._proposals_deadline_ms:
            self._proposals_deadline_ms = None
            self._proposals.fail_all("this node is no longer the leader")

    def _report_membership(self) -> None:
        if self._node.reached != self._membership:
            self._membership = self._node.reached
            self.on_membership.run(self._membership)

    def _now_ms(self) -> int:
        return int(self._loop.time() * 1000)
