"""Incremental fetch sessions (KIP-227): requests and responses contain only what has changed.

Pure: callers pass the time. A session belongs to one client and one broker. When a new one needs its place, an idle
session is evicted, or one of a principal that holds much more than the new session's principal.
"""

import random
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.security.fair_shares import FairShares
from ottla.common.clock import Clock
from ottla.errors import ErrorCode, OttlaError

NO_SESSION = 0
INITIAL_EPOCH = 0
FINAL_EPOCH = -1
SESSIONS_MAX = 10_000
"""A session takes a kilobyte and saves most of the cost of its consumer's polls."""
IDLE_MS = 120_000
"""Kafka's min.incremental.fetch.session.eviction.ms: sessions in use are not evicted. An evicted client would come back
at once and evict another.
"""
PARTITIONS_MAX = 100_000
"""Maximum number of partitions over all sessions, and in one request."""
SESSION_SIZE = PARTITIONS_MAX // SESSIONS_MAX
"""A session itself counts as this many partitions in the share of its principal."""


class FetchSessionIdNotFoundError(OttlaError):
    """The session no longer exists; the client begins a new one."""

    code = ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    retriable = True


class InvalidFetchSessionEpochError(OttlaError):
    """A request of the session was lost or duplicated; the client begins a new session."""

    code = ErrorCode.INVALID_FETCH_SESSION_EPOCH
    retriable = True


class PartitionKey(NamedTuple):
    """A partition with its topic's name, or its topic's id since version 13."""

    topic: str
    topic_id: UUID | None
    partition: int


class RequestedPartition(NamedTuple):
    """The fetch parameters of a partition."""

    offset: int
    leader_epoch: int
    max_bytes: int


class SentPartition(NamedTuple):
    """The state of a partition in the last response to the client."""

    high_watermark: int = -1
    log_start_offset: int = -1
    error: int = 0


class FetchSession:
    """One session with its partitions. Those that have returned records most recently are at the end."""

    def __init__(self, session_id: int, principal: str = "") -> None:
        self.session_id = session_id
        self.principal = principal
        self.epoch = 1
        self.used_ms = 0
        self.partitions: OrderedDict[PartitionKey, RequestedPartition] = OrderedDict()
        self._sent: dict[PartitionKey, SentPartition] = {}

    def update(
        self, partitions: Iterable[tuple[PartitionKey, RequestedPartition]], forgotten: Iterable[PartitionKey]
    ) -> None:
        """Apply the changes of one request."""
        for key, position in partitions:
            self.partitions[key] = position
        for key in forgotten:
            self.partitions.pop(key, None)
            self._sent.pop(key, None)

    def must_send(self, key: PartitionKey, state: SentPartition, records: int) -> bool:
        """Whether the response must contain a partition. If so, its state is remembered as sent."""
        sent = self._sent.get(key)
        if sent == state and not records and not state.error:
            return False
        self._sent[key] = state
        if records:
            # Partitions without records come first next time.
            self.partitions.move_to_end(key)
        return True


class FetchSessions:
    """All fetch sessions of a broker, the least recently used first."""

    def __init__(self, rng: random.Random, clock: Clock) -> None:
        self._rng = rng
        self._now_ms = clock.now_ms
        self._sessions: OrderedDict[int, FetchSession] = OrderedDict()
        self._partitions = 0
        self._shares = FairShares[FetchSession]()

    def create_session(
        self, partitions: Sequence[tuple[PartitionKey, RequestedPartition]], principal: str = ""
    ) -> FetchSession | None:
        """Begin a session with at most PARTITIONS_MAX partitions. Returns None if there is no place for it."""
        while len(self._sessions) >= SESSIONS_MAX or self._partitions + len(partitions) > PARTITIONS_MAX:
            evicted = self._evictable(principal, SESSION_SIZE + len(partitions))
            if evicted is None:
                return None
            self.end(evicted.session_id)
        session_id = self._rng.randrange(1, 2**31)
        while session_id in self._sessions:
            session_id = self._rng.randrange(1, 2**31)
        session = self._sessions[session_id] = FetchSession(session_id, principal)
        self._update(session, partitions, ())
        return session

    def _evictable(self, principal: str, size: int) -> FetchSession | None:
        oldest = next(iter(self._sessions.values()), None)
        if oldest is None or self._now_ms() - oldest.used_ms >= IDLE_MS:
            return oldest
        session = self._shares.oldest_of_largest_share()
        # The evicted client must not be able to evict the new session in turn.
        is_unfair = self._shares.share_of(session.principal) > 2 * (self._shares.share_of(principal) + size)
        return session if is_unfair else None

    def own_id(self, session_id: int, principal: str) -> int:
        """Return the id, or NO_SESSION if the session is another principal's, whose topics must stay hidden."""
        session = self._sessions.get(session_id)
        return session_id if session is None or session.principal == principal else NO_SESSION

    def has(self, session: FetchSession) -> bool:
        """Whether a session still exists."""
        return self._sessions.get(session.session_id) is session

    def continue_session(
        self,
        session_id: int,
        epoch: int,
        partitions: Iterable[tuple[PartitionKey, RequestedPartition]],
        forgotten: Iterable[PartitionKey],
    ) -> FetchSession:
        """Take the next request of a session with its changes. Raises FetchSessionIdNotFoundError,
        InvalidFetchSessionEpochError.
        """
        session = self._sessions.get(session_id)
        if session is None:
            raise FetchSessionIdNotFoundError(f"there is no fetch session {session_id}")
        if epoch != session.epoch:
            raise InvalidFetchSessionEpochError(
                f"fetch session {session_id} has epoch {session.epoch}, the request has {epoch}"
            )
        session.epoch = 1 if session.epoch == 2**31 - 1 else session.epoch + 1
        self._sessions.move_to_end(session_id)
        self._update(session, partitions, forgotten)
        return session

    def _update(
        self,
        session: FetchSession,
        partitions: Iterable[tuple[PartitionKey, RequestedPartition]],
        forgotten: Iterable[PartitionKey],
    ) -> None:
        """Change a session, and evict those of the principal with the most if there are too many partitions. A session
        that is too large by itself still gets this response and is then removed.
        """
        session.used_ms = self._now_ms()
        before = len(session.partitions)
        session.update(partitions, forgotten)
        self._partitions += len(session.partitions) - before
        self._shares.add_item(session.principal, session, SESSION_SIZE + len(session.partitions))
        while self._partitions > PARTITIONS_MAX:
            self.end(self._shares.oldest_of_largest_share().session_id)

    def end(self, session_id: int) -> None:
        """Remove a session if it exists."""
        session = self._sessions.pop(session_id, None)
        if session is not None:
            self._partitions -= len(session.partitions)
            self._shares.discard_item(session.principal, session)
