"""One member of a classic group. Pure. Times are monotonic milliseconds."""

from typing import Any

import msgspec

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.groups.errors import RebalanceInProgressError
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.errors import OttlaError
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.sync_group import SyncGroupResponse


class ClassicMember(msgspec.Struct):
    """A member with the values from its requests."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocols: tuple[tuple[str, bytes], ...]
    assignment: bytes = b""
    session_deadline_ms: int = 0
    joining: PendingReply[JoinGroupResponse] | None = None
    """Its unanswered JoinGroup request."""
    syncing: PendingReply[SyncGroupResponse] | None = None
    """Its unanswered SyncGroup request."""
    is_new: bool = False
    must_sync: bool = False
    """Whether it has yet to fetch its assignment."""

    def metadata(self, protocol: str) -> bytes:
        """Return the member's metadata for a protocol."""
        return next((data for name, data in self.protocols if name == protocol), b"")

    @property
    def is_excused(self) -> bool:
        """Return whether its session cannot expire because it waits for others to join. A new member's session can."""
        return self.joining is not None and not self.is_new

    def renew_session(self, now_ms: int) -> None:
        """Renew the session."""
        self.session_deadline_ms = now_ms + self.session_timeout_ms

    def renew(self, request: JoinGroupRequest, now_ms: int) -> None:
        """Update the member from a new JoinGroup request."""
        self.protocols = tuple((protocol.name, protocol.metadata) for protocol in request.protocols)
        self.session_timeout_ms = request.session_timeout_ms
        self.rebalance_timeout_ms = rebalance_timeout_ms(request)
        self.renew_session(now_ms)

    def restart(self, member_id: str, caller: MemberClient) -> None:
        """Give the member the id and the client of its new process."""
        self.member_id = member_id
        self.client_id, self.client_host = caller.client_id, caller.host

    def join(self, pending_reply: PendingReply[JoinGroupResponse]) -> GroupStep:
        """Wait for the next generation. An earlier waiting request of the same member is refused."""
        step = GroupStep()
        if self.joining is not None:
            error = RebalanceInProgressError(f"member {self.member_id} has joined again")
            step.answer(self.joining, error)
        self.joining = pending_reply
        return step

    def begin_generation(self, now_ms: int) -> PendingReply[JoinGroupResponse] | None:
        """Start a generation with this member. Returns its waiting request."""
        pending_reply, self.joining = self.joining, None
        self.is_new, self.must_sync = False, True
        self.renew_session(now_ms)
        return pending_reply

    def end_generation(self) -> None:
        """Require the member to rejoin."""
        self.must_sync = False

    def sync(self, now_ms: int) -> None:
        """Record that the member fetches its assignment."""
        self.must_sync = False
        self.renew_session(now_ms)

    def await_assignment(self, pending_reply: PendingReply[SyncGroupResponse]) -> GroupStep:
        """Wait for the assignment. An earlier waiting request of the same member is refused."""
        step = GroupStep()
        if self.syncing is not None:
            error = RebalanceInProgressError(f"member {self.member_id} has asked again")
            step.answer(self.syncing, error)
        self.syncing = pending_reply
        return step

    def take_sync(self) -> PendingReply[SyncGroupResponse] | None:
        """Remove and return the request that waits for the assignment."""
        pending_reply, self.syncing = self.syncing, None
        return pending_reply

    def refuse(self, error: OttlaError) -> GroupStep:
        """Fail the member's waiting requests."""
        step = GroupStep()
        waiting: tuple[PendingReply[Any] | None, ...] = (self.joining, self.syncing)
        for pending_reply in waiting:
            if pending_reply is not None:
                step.answer(pending_reply, error)
        self.joining = self.syncing = None
        return step

    def shorten_session(self, disconnection: Disconnection, now_ms: int) -> GroupStep:
        """Shorten the session because the member's connection broke."""
        until_ms = now_ms + disconnection.max_wait_ms(self.session_timeout_ms)
        if self.joining is None:
            until_ms = min(until_ms, self.session_deadline_ms)
        self.session_deadline_ms = until_ms
        self.must_sync = self.must_sync or self.syncing is not None
        # The answers cannot be delivered: if the member returns, it must ask again.
        error = RebalanceInProgressError(f"the connection of member {self.member_id} broke")
        return self.refuse(error)


def rebalance_timeout_ms(request: JoinGroupRequest) -> int:
    """Return the rebalance timeout; version 0 of the request has none and uses the session timeout."""
    timeout_ms = request.rebalance_timeout_ms
    return timeout_ms if timeout_ms >= 0 else request.session_timeout_ms
