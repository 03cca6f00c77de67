"""Share sessions: the partitions that each member fetches from this broker, and the order of its requests (KIP-932)."""

from collections.abc import Collection
from uuid import UUID

from ottla.cluster.security.fair_shares import FairShares
from ottla.cluster.shares.core.errors import (
    InvalidShareSessionEpochError,
    ShareSessionLimitReachedError,
    ShareSessionNotFoundError,
)
from ottla.common.callbacks import Callbacks
from ottla.kraft.metadata.config_engine import INT32_MAX

INITIAL_EPOCH, FINAL_EPOCH = 0, -1
PARTITIONS_MAX = 10_000
"""The most partitions of one session."""
SESSIONS_PER_CONNECTION = 16
"""Kafka's clients open one. A further one ends the oldest."""
TOTAL_SIZE_MAX = 1_000_000
SESSION_SIZE = 100
"""A session counts as this many partitions, in addition to those that it has."""

SessionPartition = tuple[UUID, int]


class ShareSession:
    """The session of one member."""

    def __init__(self, group_id: str, member_id: str, principal: str, connection: object) -> None:
        self.group_id = group_id
        self.member_id = member_id
        self.principal = principal
        self.connection = connection
        """The connection of its last request. The session ends with it."""
        self.next_epoch = INITIAL_EPOCH
        self.partitions: dict[SessionPartition, None] = {}
        """They are in the order in which the next fetch reads them."""
        self.is_open = True
        self.on_close: Callbacks[()] = Callbacks()

    def read_last(self, partition: SessionPartition) -> None:
        """Move a partition that has delivered records to the end, so that a busy one cannot starve the others."""
        if partition in self.partitions:
            self.partitions[partition] = self.partitions.pop(partition)


class ShareSessions:
    """Holds the sessions of a broker. A refused request leaves its session as it was, unless it opens a new one."""

    def __init__(self) -> None:
        self._sessions: dict[tuple[str, str], ShareSession] = {}
        self._sizes = FairShares[ShareSession]()
        self.on_lost: Callbacks[ShareSession] = Callbacks()
        """Runs when a session has ended without a request of its member."""

    def __len__(self) -> int:
        return len(self._sessions)

    def open(self, session: ShareSession, partitions: Collection[SessionPartition], max_sessions: int) -> None:
        """Add a session. It replaces an earlier one of its member, who keeps the locks.

        If there is no room, a principal with far more than its share loses a session. Otherwise this raises
        ShareSessionLimitReachedError.
        """
        key = session.group_id, session.member_id
        _check_size(session, len(partitions))
        if key in self._sessions:
            self.close(self._sessions[key])
        neighbors = [other for other in self._sessions.values() if other.connection is session.connection]
        if len(neighbors) >= SESSIONS_PER_CONNECTION:
            self._lose(neighbors[0])
        size = SESSION_SIZE + len(partitions)
        while len(self._sessions) >= max_sessions or self._sizes.total + size > TOTAL_SIZE_MAX:
            largest = self._sizes.oldest_of_largest_share()
            if self._sizes.share_of(largest.principal) <= 2 * (self._sizes.share_of(session.principal) + size):
                raise ShareSessionLimitReachedError(
                    f"this broker has {len(self)} share sessions and no room for another one: stop some share "
                    f"consumers, or raise group.share.max.share.sessions={max_sessions}"
                )
            self._lose(largest)
        self._sessions[key] = session
        self.advance(session, partitions, ())

    def find(self, group_id: str, member_id: str, epoch: int) -> ShareSession:
        """Return the session of a later request. Raises ShareSessionNotFoundError, InvalidShareSessionEpochError."""
        if epoch == INITIAL_EPOCH:
            raise InvalidShareSessionEpochError("only a ShareFetch can open a share session")
        session = self._sessions.get((group_id, member_id))
        if session is None:
            raise ShareSessionNotFoundError(f"member {member_id} has no share session on this broker: open one")
        if epoch not in (session.next_epoch, FINAL_EPOCH):
            raise InvalidShareSessionEpochError(
                f"the share session of member {member_id} expects epoch {session.next_epoch}, not {epoch}"
            )
        return session

    def advance(
        self, session: ShareSession, added: Collection[SessionPartition], forgotten: Collection[SessionPartition]
    ) -> None:
        """Count a request, and change the partitions. Raises ShareSessionLimitReachedError."""
        if added or forgotten or session.next_epoch == INITIAL_EPOCH:
            partitions = session.partitions | dict.fromkeys(added)
            for partition in forgotten:
                partitions.pop(partition, None)
            _check_size(session, len(partitions))
            if self._sizes.total + len(partitions) - len(session.partitions) > TOTAL_SIZE_MAX:
                raise ShareSessionLimitReachedError("the share sessions of this broker have too many partitions")
            session.partitions = partitions
            self._sizes.add_item(session.principal, session, SESSION_SIZE + len(partitions))
        session.next_epoch = session.next_epoch % INT32_MAX + 1

    def close(self, session: ShareSession) -> None:
        """End a session, and the wait of its fetch."""
        if session.is_open:
            session.is_open = False
            del self._sessions[session.group_id, session.member_id]
            self._sizes.discard_item(session.principal, session)
            session.on_close.run()

    def connection_lost(self, connection: object) -> None:
        """End the sessions of a closed connection."""
        for session in [session for session in self._sessions.values() if session.connection is connection]:
            self._lose(session)

    def _lose(self, session: ShareSession) -> None:
        self.close(session)
        self.on_lost.run(session)


def _check_size(session: ShareSession, partitions: int) -> None:
    if partitions > PARTITIONS_MAX:
        raise ShareSessionLimitReachedError(
            f"member {session.member_id} fetches {partitions} partitions from this broker; the maximum is "
            f"{PARTITIONS_MAX}"
        )
