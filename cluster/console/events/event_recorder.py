"""Records a node's events from the callbacks of its parts. It has no task and no timer."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Protocol
from uuid import UUID

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.console.events.cluster_event import RESUMED, ClusterEvent, EventKind, EventPartition
from ottla.cluster.console.events.event_buffer import EventBuffer
from ottla.cluster.console.events.guarded_callback import attach_guarded
from ottla.cluster.console.events.metadata_events import MetadataEvents
from ottla.cluster.console.events.takeovers import TakeoverWatches
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.failover.metadata_follower import MetadataFollower
from ottla.cluster.peers.raft_links import RaftLinks
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.services.produce import ProduceService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.soft_state.broker_deaths import Cause
from ottla.kraft.metadata_cache import AppliedEntry, MetadataCache
from ottla.kraft.quorum_controller import QuorumController
from ottla.kraft.raft.ready import LeadershipFact, Role

FAILOVER_ERRORS = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_ENOUGH_REPLICAS})
ERRORS_WINDOW_MS = 1000


class EventSources(Protocol):
    """The parts of a broker that have events."""

    clock: ClusterClock
    driver: RaftDriver
    links: RaftLinks
    controller: QuorumController
    metadata: MetadataCache
    follower: MetadataFollower
    lease: BrokerLease
    replicas: ReplicaManager
    produce: ProduceService


class EventRecorder:
    """Fills the event buffer of a node."""

    def __init__(self, sources: EventSources) -> None:
        self.buffer = EventBuffer()
        self._sources = sources
        self._clock = sources.clock
        self._node_id = sources.driver.node_id
        self._takeovers = TakeoverWatches(sources.replicas, self.buffer, sources.clock)
        self._leadership: LeadershipFact | None = None
        # When the connection to a peer broke; None while it is open.
        self._broken_ms: dict[int, int | None] = {}
        self._errors = Counter[str]()
        self._errors_since_ms = 0
        # The node's role when its lease last lapsed, and the renewal before that.
        self._lapse: tuple[LeadershipFact | None, int] = None, 0
        attach_guarded(sources.lease.on_lapse, self._note_lapse)
        attach_guarded(sources.lease.on_begin, self._note_lease)
        attach_guarded(sources.driver.on_leadership, self._note_leadership)
        attach_guarded(sources.links.on_change, self._note_links)
        attach_guarded(sources.links.on_death, self._note_death)
        attach_guarded(sources.controller.on_fence, self._note_fencing)
        attach_guarded(sources.metadata.on_entries, self._note_entries)
        attach_guarded(sources.produce.on_refusal, self._note_refusal)

    def record_counted_errors(self) -> None:
        """Turn the errors that were counted so far into events."""
        for code, count in self._errors.items():
            event = ClusterEvent(self._errors_since_ms, "produce_errors", self._node_id, cause=code, count=count)
            self.buffer.add_event(event)
        self._errors.clear()

    def _record(self, kind: EventKind, broker: int, monotonic_ms: int, cause: str = "") -> None:
        self.buffer.add_event(ClusterEvent(self._wall_ms(monotonic_ms), kind, self._node_id, broker, cause))

    def _wall_ms(self, monotonic_ms: int) -> int:
        return self._clock.wall_ms() - (self._clock.now_ms() - monotonic_ms)

    def _note_leadership(self, fact: LeadershipFact) -> None:
        before, self._leadership = self._leadership, fact
        node = self._sources.driver.node
        lost = before.leader_id if before and before.role is Role.FOLLOWER else None
        has_timed_out = fact.role is Role.PRE_CANDIDATE and node.leader_id is None
        if has_timed_out and lost is not None and lost not in self._sources.links.dead:
            self._record("silence", lost, node.leader_contact_ms)
        leader = -1 if fact.leader_id is None else fact.leader_id
        self.buffer.add_event(
            ClusterEvent(
                self._clock.wall_ms(),
                "quorum_role",
                self._node_id,
                leader,
                fact.cause,
                term=fact.term,
                role=fact.role.value,
                until_ms=self._renewed_ms(),
            )
        )

    def _renewed_ms(self) -> int:
        renewed_ms = self._sources.lease.renewed_ms
        return 0 if renewed_ms is None else self._wall_ms(renewed_ms)

    def _note_lapse(self) -> None:
        self._lapse = self._leadership, self._renewed_ms()

    def _note_lease(self) -> None:
        """Record that a leader was held up, and that the others had no majority to replace it."""
        fact, renewed_ms = self._lapse
        if fact is not None and fact is self._leadership and fact.role is Role.LEADER:
            own, now_ms = self._node_id, self._clock.wall_ms()
            event = ClusterEvent(now_ms, "quorum_role", own, own, term=fact.term, role=RESUMED, until_ms=renewed_ms)
            self.buffer.add_event(event)

    def _note_links(self) -> None:
        connected, now_ms = self._sources.links.connected, self._clock.now_ms()
        for peer, broken_ms in self._broken_ms.items():
            if broken_ms is None and peer not in connected:
                self._broken_ms[peer] = now_ms
        self._broken_ms |= dict.fromkeys(connected)

    def _note_death(self, peer: int) -> None:
        """Record the first of the probes that find a peer dead, if there was a connection to it."""
        if peer in self._broken_ms:
            self._record("connection_lost", peer, self._broken_ms.pop(peer) or self._clock.now_ms())

    def _note_fencing(self, broker: int, cause: str) -> None:
        contact_ms = self._sources.driver.node.contact_ms(broker)
        # A new leader begins with the time of its election as the last contact.
        is_measured = self._leadership is not None and contact_ms > self._leadership.now_ms
        # After a restart, the last contact is with the new process, and says nothing about the end of the old one.
        if is_measured and cause != Cause.RESTARTED.value and broker not in self._sources.links.dead:
            self._record("silence", broker, contact_ms)
        self._record("fencing", broker, self._clock.now_ms(), cause)

    def _note_entries(self, old: MetadataImage, new: MetadataImage, entries: Sequence[AppliedEntry]) -> None:
        self._takeovers.drop_ended_watches()
        is_controller = self._sources.controller.active
        own = old.brokers.get(self._node_id)
        # A node that has just started, or is fenced, may apply entries long after they were committed.
        if not is_controller and (not self._sources.follower.is_following or own is None or own.fenced):
            return
        now_ms = self._clock.wall_ms()
        finder = MetadataEvents(old, self._node_id, now_ms)
        events = [event for entry in entries for event in finder.events_of(entry)]
        if not is_controller and any(event.kind == "fenced" and event.broker == self._node_id for event in events):
            return
        for event in events:
            self.buffer.add_event(event)
        by_previous_leader: defaultdict[int, list[tuple[UUID, EventPartition]]] = defaultdict(list)
        for previous_leader, topic_id, state in finder.moved:
            by_previous_leader[previous_leader].append((topic_id, state))
        for previous_leader, moved in by_previous_leader.items():
            if (broker := new.brokers.get(previous_leader)) and not broker.eligible:
                self._takeovers.watch_partitions(previous_leader, moved, now_ms)

    def _note_refusal(self, error: OttlaError) -> None:
        if error.code not in FAILOVER_ERRORS:
            return
        now_ms = self._clock.wall_ms()
        if now_ms - self._errors_since_ms >= ERRORS_WINDOW_MS:
            self.record_counted_errors()
        if not self._errors:
            self._errors_since_ms = now_ms
        self._errors[error.code.name] += 1
