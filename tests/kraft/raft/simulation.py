"""Simulates a Raft quorum with virtual time, a faulty network, and disks that lose unsynced data.

A seed and a schedule of `Act`s determine everything that happens. The schedule is plain data, so that hypothesis can
shrink it. The invariants are checked after every event.
"""

import heapq
import random
from collections import Counter
from collections.abc import Callable, Iterable
from zlib import crc32

from msgspec.structs import replace

from ottla.errors import OttlaError
from ottla.kraft.raft.membership import NOBODY, ChangeKind, Member, Membership, MembershipChange
from ottla.kraft.raft.messages import AnyMessage, SnapshotMeta, decode, encode
from ottla.kraft.raft.node import RaftNode
from ottla.kraft.raft.ready import LeadershipFact, MembershipFact, Persist, Ready, Restored, Role
from tests.kraft.raft.invariants import EMPTY, Digest, GlobalHistory
from tests.kraft.raft.machines import ELECTION_TIMEOUT_MS, Durable, Machine, lost, small_config
from tests.kraft.raft.schedules import Act


class Simulation:
    """A quorum of nodes 0, 1, ... of which the first `voters` are voters."""

    def __init__(
        self,
        seed: int,
        *,
        voters: int = 3,
        spares: int = 0,
        trailing_entries: int = 3,
        chunk_bytes: int = 7,
        trace: bool = False,
    ) -> None:
        self.rng = random.Random(seed)
        self.now_ms = 0
        self.events = 0
        self.ghost = GlobalHistory(self.durable_copies)
        self.seen: Counter[str] = Counter()
        self.loss_percent = 0
        self.repeat_percent = 0
        self.delay_ms = (1, 5)
        self.blocked: set[tuple[int, int]] = set()
        self.commands = 0
        self.leader_changes: list[tuple[int, int, int]] = []
        self.sent: list[AnyMessage] | None = [] if trace else None
        self._queue: list[tuple[int, int, int, int, object]] = []
        self._order = 0
        self._configs = [small_config(node_id, trailing_entries, chunk_bytes) for node_id in range(voters + spares)]
        self.machines = [Machine(node_id, b"%d" % node_id) for node_id in range(voters + spares)]
        self.initial = Membership.of(
            *(
                Member(each.node_id, f"node{each.node_id}:1", directory_id=each.directory_id)
                for each in self.machines[:voters]
            )
        )
        for machine in self.machines:
            self._start(machine)

    def durable_copies(self, index: int, term: int) -> set[int]:
        """Return the nodes that have this entry, or a snapshot that covers it, on their disks.

        A lost disk still counts until the membership no longer names its folder.
        """
        return {
            machine.node_id
            for machine in self.machines
            for disk in (machine.durable, machine.former)
            if disk is not None and disk.term_at(index) in (0, term)
        }

    # Processes.

    def _start(self, machine: Machine) -> None:
        durable = machine.durable
        machine.node = RaftNode(
            replace(self._configs[machine.node_id], directory_id=machine.directory_id),
            Restored(hard_state=durable.hard_state, snapshot=durable.snapshot, entries=durable.entries),
            self.initial if machine.directory_id == b"%d" % machine.node_id else NOBODY,
            now_ms=self.now_ms,
            rng=random.Random(self.rng.random()),
        )
        machine.digest = EMPTY
        if durable.snapshot is not None:
            machine.digest = _digest_of(durable.snapshot_data)
            self.ghost.restores(durable.snapshot.index, machine.digest)
        machine.timer_ms = -1
        self._after(machine, machine.node.commit_index, machine.node.term)

    def _stop(self, machine: Machine) -> None:
        """Simulate a power failure: a random part of the pending writes reaches the disk."""
        machine.node = None
        machine.life += 1
        for _ in range(self.rng.randrange(len(machine.persists) + 1)):
            persist = machine.persists.popleft()
            machine.durable.take(persist, machine.received, 4)
        if machine.persists:
            persist = machine.persists[0]
            machine.durable.take(persist, machine.received, self.rng.randrange(6))
        machine.persists.clear()
        machine.late.clear()
        machine.received.clear()
        machine.handed = 0

    # A node's requests.

    def _after(self, machine: Machine, old_commit: int, old_term: int) -> None:
        """Check a node after a step, and execute what it requests."""
        node = machine.node
        assert node is not None
        self.ghost.node_changed(node, old_commit, old_term)
        while True:
            ready = node.ready()
            self._perform(machine, node, ready)
            if not ready.more:
                break
        deadline_ms = max(node.next_deadline(), self.now_ms)
        if machine.timer_ms < self.now_ms or deadline_ms < machine.timer_ms:
            machine.timer_ms = deadline_ms
            self._schedule(deadline_ms - self.now_ms, _TIMER, machine.node_id, machine.life)

    def _perform(self, machine: Machine, node: RaftNode, ready: Ready) -> None:
        for message in ready.send:
            self._send(machine, message)
        for chunk in ready.chunks_to_send:
            if machine.durable.snapshot == chunk.snapshot:
                data = machine.durable.snapshot_data[chunk.offset : chunk.offset + chunk.length]
                self._send(machine, chunk.message(data))
        for received in ready.chunks_received:
            before = machine.received.get(received.snapshot, b"")[: received.offset]
            assert len(before) == received.offset, "a chunk before the one that precedes it"
            machine.received[received.snapshot] = before + received.data
        if ready.persist is not None:
            self._persist(machine, node, ready.persist)
        if ready.send_after_persist:
            machine.late.append((machine.handed, ready.send_after_persist))
            self._send_late(machine)
        if ready.restore is not None:
            assert machine.durable.snapshot == ready.restore
            machine.digest = _digest_of(machine.durable.snapshot_data)
            self.ghost.restores(ready.restore.index, machine.digest)
            node.applied(ready.restore.index)
        for entry in ready.apply:
            machine.digest = self.ghost.applies(machine.node_id, entry, machine.digest)
        if ready.apply:
            node.applied(ready.apply[-1].index)
        for result in ready.reads:
            self.ghost.read_ends(machine.node_id, result)
        self._note(node, ready)

    def _note(self, node: RaftNode, ready: Ready) -> None:
        for fact in ready.facts:
            if isinstance(fact, MembershipFact) and fact.committed:
                self.seen["membership changes"] += 1
                for member in fact.membership.members:
                    if member.directory_id == self.machines[member.node_id].directory_id:
                        self.machines[member.node_id].former = None
            if isinstance(fact, LeadershipFact) and fact.role is Role.LEADER:
                self.seen["elections"] += 1
                self.leader_changes.append((self.now_ms, fact.term, node._core.node_id))

    def _persist(self, machine: Machine, node: RaftNode, persist: Persist) -> None:
        self.ghost.persists(persist, node)
        machine.persists.append(persist)
        machine.handed = persist.sequence
        after_ms = self.rng.randrange(machine.disk_ms + 1)
        self._schedule(after_ms, _PERSISTED, machine.node_id, machine.life)
        self.seen["cuts of a log"] += persist.truncate_from is not None
        self.seen["snapshots installed"] += persist.snapshot is not None

    def _send_late(self, machine: Machine) -> None:
        waiting_for = machine.persists[0].sequence if machine.persists else machine.handed + 1
        while machine.late and machine.late[0][0] < waiting_for:
            for message in machine.late.popleft()[1]:
                self._send(machine, message)

    def _send(self, machine: Machine, message: AnyMessage) -> None:
        self.ghost.sends(message, machine.durable.hard_state, machine.durable.term_at)
        if self.sent is not None:
            self.sent.append(message)
        if (machine.node_id, message.target) in self.blocked:
            return
        rng = self.rng
        if self.loss_percent and rng.randrange(100) < self.loss_percent:
            return
        data = encode(message)
        self._schedule(rng.randint(*self.delay_ms), _DELIVER, message.target, data)
        if self.repeat_percent and rng.randrange(100) < self.repeat_percent:
            self._schedule(rng.randint(1, 500), _DELIVER, message.target, data)

    # Events.

    def _schedule(self, after_ms: int, kind: int, node_id: int, what: object) -> None:
        self._order += 1
        heapq.heappush(self._queue, (self.now_ms + after_ms, self._order, kind, node_id, what))

    def run(self, duration_ms: int) -> None:
        """Let virtual time pass."""
        end_ms = self.now_ms + duration_ms
        while self._queue and self._queue[0][0] <= end_ms:
            at_ms, _, kind, node_id, what = heapq.heappop(self._queue)
            self.now_ms = at_ms
            self._event(self.machines[node_id], kind, what)
        self.now_ms = end_ms

    def _event(self, machine: Machine, kind: int, what: object) -> None:
        node = machine.node
        if node is None or (kind != _DELIVER and what != machine.life):
            return
        self.events += 1
        commit_index, term = node.commit_index, node.term
        if kind == _DELIVER:
            assert isinstance(what, bytes)
            message = decode(what)
            if (message.source, machine.node_id) in self.blocked:
                return
            node.step(message, self.now_ms)
        elif kind == _TIMER:
            machine.timer_ms = -1
            if self.now_ms >= node.next_deadline():
                node.tick(self.now_ms)
        else:
            persist = machine.persists.popleft()
            machine.durable.take(persist, machine.received, 4)
            self._send_late(machine)
            node.persisted(persist.sequence, self.now_ms)
        self._after(machine, commit_index, term)

    # Acts.

    def play(self, acts: Iterable[Act]) -> None:
        """Execute a schedule."""
        for act in acts:
            self.run(act.after_ms)
            getattr(self, f"do_{act.name}")(*act.arguments)

    def _running(self, role: Role | None = None) -> list[tuple[Machine, RaftNode]]:
        return [
            (machine, machine.node)
            for machine in self.machines
            if machine.node is not None and (role is None or machine.node.role is role)
        ]

    def do_propose(self, count: int = 1) -> None:
        """Propose commands to every node that considers itself the leader."""
        for machine, node in self._running(Role.LEADER):
            commands = [b"%d" % (self.commands + place) for place in range(count)]
            self.commands += count
            commit_index, term = node.commit_index, node.term
            try:
                node.propose(commands, self.now_ms)
            except OttlaError:
                continue
            self._after(machine, commit_index, term)

    def do_read(self) -> None:
        """Request a read from every node that considers itself the leader."""
        for machine, node in self._running(Role.LEADER):
            read_id = node.request_read(self.now_ms)
            self.ghost.read_begins(machine.node_id, read_id)
            self._after(machine, node.commit_index, node.term)

    def do_crash(self, node_id: int) -> None:
        """Cut the power of one node."""
        if self.machines[node_id].node is not None:
            self._stop(self.machines[node_id])

    def do_restart(self, node_id: int) -> None:
        """Restart a node."""
        if self.machines[node_id].node is None:
            self._start(self.machines[node_id])

    def do_bounce(self, node_id: int) -> None:
        """Cut the power of a node and restart it at once."""
        self.do_crash(node_id)
        self.do_restart(node_id)

    def do_block(self, source: int, target: int) -> None:
        """Drop all messages from one node to another. The other direction still works."""
        self.blocked.add((source, target))

    def do_unblock(self, source: int, target: int) -> None:
        """End `do_block`."""
        self.blocked.discard((source, target))

    def do_isolate(self, node_id: int) -> None:
        """Drop all messages from and to a node."""
        for other in range(len(self.machines)):
            self.blocked |= {(node_id, other), (other, node_id)}

    def do_strand_leaders(self, survivors: int) -> None:
        """Disconnect every leader from the nodes whose bit is not set, and propose commands to it."""
        for leader in self.leaders():
            for other in range(len(self.machines)):
                if not survivors >> other & 1:
                    self.blocked |= {(leader, other), (other, leader)}
        self.do_propose(3)
        self.do_read()

    def do_crash_leaders(self) -> None:
        """Cut the power of all leaders."""
        for leader in self.leaders():
            self.do_crash(leader)

    def do_crash_all(self) -> None:
        """Cut the power of all nodes and restart them at once."""
        for machine in self.machines:
            self.do_crash(machine.node_id)
        for machine in self.machines:
            self.do_restart(machine.node_id)

    def do_split(self, mask: int) -> None:
        """Partition the network between the nodes whose bit is set and the others."""
        size = range(len(self.machines))
        self.blocked = {(a, b) for a in size for b in size if (mask >> a & 1) != (mask >> b & 1)}

    def do_heal(self) -> None:
        """End all network partitions."""
        self.blocked.clear()

    def do_network(self, loss_percent: int, repeat_percent: int, max_delay_ms: int) -> None:
        """Set the network's rates of lost and repeated messages, and its longest delay."""
        self.loss_percent, self.repeat_percent = loss_percent, repeat_percent
        self.delay_ms = (1, max(max_delay_ms, 1))

    def do_disk(self, node_id: int, max_ms: int) -> None:
        """Set the longest sync time of a node's disk."""
        self.machines[node_id].disk_ms = max_ms

    def do_hint(self, node_id: int, peer: int) -> None:
        """Tell a node that a peer's process has died, whether that is true or not."""
        machine = self.machines[node_id]
        if machine.node is not None and peer != node_id:
            commit_index, term = machine.node.commit_index, machine.node.term
            machine.node.peer_unreachable(peer, self.now_ms)
            self._after(machine, commit_index, term)

    def do_hints(self, peer: int) -> None:
        """Tell all nodes that a peer's process has died."""
        for machine in self.machines:
            self.do_hint(machine.node_id, peer)

    def do_transfer(self, target: int) -> None:
        """Ask every leader to transfer its leadership to a node."""
        for machine, node in self._running(Role.LEADER):
            try:
                node.transfer_leadership(target, self.now_ms)
            except OttlaError:
                continue
            self._after(machine, node.commit_index, node.term)

    def do_snapshot(self, node_id: int) -> None:
        """Let a node write a snapshot of its state."""
        machine = self.machines[node_id]
        node = machine.node
        if node is None or not node.applied_index:
            return
        index, term, membership = node.snapshot_position()
        if machine.durable.snapshot is not None and index <= machine.durable.snapshot.index:
            return
        data = b"state %d" % machine.digest
        snapshot = SnapshotMeta(index, term, membership, len(data), crc32(data))
        machine.durable.snapshot, machine.durable.snapshot_data = snapshot, data
        node.compact(snapshot)
        machine.durable.drop_before(node.first_index)

    def do_change(self, kind: int, node_id: int) -> None:
        """Propose a membership change to every leader."""
        self._change(lambda _: list(ChangeKind)[kind], node_id)

    def _change(self, kind: Callable[[Membership], ChangeKind], node_id: int) -> None:
        directory_id = self.machines[node_id].directory_id
        for machine, node in self._running(Role.LEADER):
            change = MembershipChange(kind(node.membership), node_id, f"node{node_id}:1", directory_id=directory_id)
            if change.kind is ChangeKind.REMOVE and lost(node.membership, self.machines):
                # No remaining voter could replace the one that lost its disk. The broker rejects this, too.
                continue
            try:
                node.propose_membership(change, self.now_ms)
            except OttlaError:
                continue
            self._after(machine, node.commit_index, node.term)

    def do_lose(self, node_id: int) -> None:
        """Restart a node with an empty disk, if no other one has lost its disk and a majority remains."""
        known = [node.membership for _, node in self._running()]
        if len(known) < len(self.machines) or any(
            len(members.voters) < 3 or lost(members, self.machines) for members in known
        ):
            return
        machine = self.machines[node_id]
        self.do_crash(node_id)
        machine.directory_id += b"'"
        machine.former, machine.durable = machine.durable, Durable()
        self.seen["lost folders"] += 1
        self._start(machine)

    def do_readmit(self, node_id: int) -> None:
        """Propose the next change for a node that has lost its disk: remove it, add it as a learner, promote it."""

        machine = self.machines[node_id]
        if b"'" in machine.directory_id:
            self._change(machine.way_back, node_id)

    # Results.

    def leaders(self) -> list[int]:
        """Return the nodes that consider themselves the leader."""
        return [machine.node_id for machine, _ in self._running(Role.LEADER)]

    def node(self, node_id: int) -> RaftNode:
        """Return a running node."""
        node = self.machines[node_id].node
        assert node is not None
        return node

    def leader(self) -> RaftNode:
        """Return the only leader."""
        leaders = self.leaders()
        assert len(leaders) == 1, f"leaders: {leaders}"
        return self.node(leaders[0])

    def wait_for_leader(self, timeouts: int = 10) -> RaftNode:
        """Run until there is one leader that has committed an entry of its term, and return it."""
        for _ in range(timeouts * 10):
            for _, node in self._running(Role.LEADER):
                if node.commit_index >= node._core.term_start_index and len(self.leaders()) == 1:
                    return node
            self.run(ELECTION_TIMEOUT_MS // 10)
        raise AssertionError(f"no leader within {timeouts} election timeouts")

    def converge(self, timeouts: int = 12) -> None:
        """End all faults, and check that soon there is one leader and all members have the same log and state."""
        self.do_heal()
        self.do_network(0, 0, 5)
        for machine in self.machines:
            machine.disk_ms = 1
            self.do_restart(machine.node_id)
        for _ in range(timeouts * 2):
            self.run(ELECTION_TIMEOUT_MS // 2)
            if self._has_converged():
                return
            for machine in self.machines:
                self.do_readmit(machine.node_id)
            if len(self.leaders()) == 1 and self._idle(self.leader()):
                self.do_propose()
        raise AssertionError(
            f"not converged after {timeouts} election timeouts: "
            + "; ".join(str(node.status()) for _, node in self._running())
        )

    def _idle(self, leader: RaftNode) -> bool:
        return leader.commit_index == leader.last_index and leader.last_index == self.ghost.last_committed

    def _has_converged(self) -> bool:
        leaders = self.leaders()
        if len(leaders) != 1 or not self.node(leaders[0]).membership.find(leaders[0]):
            return False
        leader = self.node(leaders[0])
        if leader.commit_index != leader.last_index or leader.commit_index < leader._core.term_start_index:
            return False
        members = [self.machines[member.node_id] for member in leader.membership.members]
        return all(
            machine.node is not None
            and machine.node.applied_index == leader.commit_index
            and machine.node.leader_id == leaders[0]
            and machine.digest == self.machines[leaders[0]].digest
            for machine in members
        )


_DELIVER, _TIMER, _PERSISTED = range(3)


def _digest_of(data: bytes) -> Digest:
    return int(data.removeprefix(b"state "))
