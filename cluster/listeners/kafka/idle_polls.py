"""Answers the polls of idle consumers cheaply: they repeat the same request and get the same response.

Both are cached, so the broker neither decodes nor encodes them, and no task waits. With thousands of idle consumers,
that would be most of a node's work. Any other poll is processed as a normal Fetch.
"""

import struct
from collections.abc import Sequence
from time import perf_counter_ns
from typing import NamedTuple, Protocol

from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.listeners.kafka.fetch_sessions import FetchSession, FetchSessions
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import FollowerState, LeaderState
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.fetch import Fetched, FetchPosition, FetchService
from ottla.errors import OttlaError
from ottla.records.buffer import Buffer
from ottla.wire.fetch import FLEXIBLE
from ottla.wire.messages.fetch import FetchRequest

REQUEST_MAX_BYTES = 1024
"""Longer requests are not cached, since every connection may have one."""
PARTITIONS_MAX = 20
MAX_WAIT_S = 60.0
_INT32 = struct.Struct(">i")
_LENGTH_AND_ID = struct.Struct(">ii")
ID = slice(4, 8)
"""The position of the correlation id: after API key and version in a request, after the length in a response."""
NO_REPLICA_FROM = 15
"""From this version on, a Fetch does not begin with a replica id."""
NO_SESSION_EPOCH = -1


class PollRequest(NamedTuple):
    """An encoded Fetch request; its body begins at `body_at`."""

    frame: memoryview
    body_at: int


class IdlePartition(NamedTuple):
    """A partition without new records, and its state at that time."""

    position: FetchPosition
    result: Fetched
    partition: Partition
    role: LeaderState | FollowerState


class PollingClient(Protocol):
    """The connection that polls."""

    active_s: float
    """The time of its last request, on the event loop's clock."""

    def idle_poll_ended(self, wait: IdlePollWait, response: bytes | None) -> None:
        """End the wait. Without a response, the request must be processed as a normal Fetch: there may be records."""


class IdlePoll:
    """A poll without new records and its response, both encoded except for the correlation id."""

    __slots__ = ("_epoch_at", "_request", "_response", "caller", "partitions", "session", "wait_s")

    def __init__(
        self,
        caller: Caller,
        request: memoryview,
        response: bytes,
        wait_s: float,
        partitions: Sequence[IdlePartition],
        session: FetchSession | None,
        epoch_at: int,
    ) -> None:
        """`response` begins after its correlation id. The session's epoch is at `epoch_at` in `request`."""
        self.caller = caller
        self._request = bytearray(request)
        self._epoch_at = epoch_at
        self._response = bytearray(_LENGTH_AND_ID.pack(_INT32.size + len(response), 0) + response)
        self.wait_s = wait_s
        self.partitions = partitions
        self.session = session

    def is_repeated_by(self, frame: memoryview) -> bool:
        """Whether a request repeats this poll. In a session it must be the next request and change nothing."""
        request = self._request
        if len(frame) != len(request):
            return False
        request[ID] = frame[ID]
        if self.session is not None:
            _INT32.pack_into(request, self._epoch_at, self.session.epoch)
        return frame == request

    def response_to(self, frame: memoryview) -> bytes:
        """Return the response to a request, including its length."""
        self._response[ID] = frame[ID]
        return bytes(self._response)


class IdlePolls:
    """Caches polls without new records and checks whether their responses are still valid."""

    def __init__(self, handler: FetchService, sessions: FetchSessions, quotas: ClientQuotas) -> None:
        self._handler = handler
        self._sessions = sessions
        self._quotas = quotas
        self.timers = CoarseTimers()

    def remember(
        self,
        caller: Caller,
        encoded: PollRequest,
        request: FetchRequest,
        session: FetchSession | None,
        read: Sequence[tuple[FetchPosition, Fetched]],
        response: Sequence[Buffer],
    ) -> IdlePoll | None:
        """Return the cached poll for an answered request; None if the next one needs normal processing."""
        frame = encoded.frame
        # The first request of a session begins it. A request without a session has neither id nor epoch.
        continues_session = session is not None and request.session_epoch > 0
        is_sessionless = request.session_epoch == NO_SESSION_EPOCH and not request.session_id
        if (
            len(frame) > REQUEST_MAX_BYTES
            or len(read) > PARTITIONS_MAX
            or not (continues_session or is_sessionless)
            or request.forgotten_topics_data
            or request.max_wait_ms <= 0
            or request.min_bytes != 1
            or request.rack_id
        ):
            return None
        partitions = []
        for position, result in read:
            if result.error is not None or result.high_watermark != position.offset:
                return None
            try:
                partition = self._handler.partition(caller, position.topic, position.partition)
            except OttlaError:
                return None
            partitions.append(IdlePartition(position, result, partition, partition.role))
        version = int.from_bytes(frame[2:4])
        return IdlePoll(
            caller,
            request=frame,
            response=(b"\0" if version >= FLEXIBLE else b"") + b"".join(response),
            wait_s=min(request.max_wait_ms / 1000, MAX_WAIT_S),
            partitions=partitions,
            session=session,
            epoch_at=encoded.body_at + (17 if version >= NO_REPLICA_FROM else 21),
        )

    def wait_for_records(self, poll: IdlePoll, frame: memoryview, client: PollingClient) -> IdlePollWait | None:
        """Wait for new records as long as the consumer wants. Returns None if the request or response may differ."""
        if not poll.is_repeated_by(frame) or not self._quotas.is_empty:
            return None
        if poll.session is not None and not self._sessions.has(poll.session):
            return None
        try:
            for position, result, partition, role in poll.partitions:
                if (
                    self._handler.partition(poll.caller, position.topic, position.partition) is not partition
                    or partition.role is not role
                    or role.high_watermark != result.high_watermark
                    or partition.start_offset != result.log_start_offset
                ):
                    return None
        except OttlaError:
            return None
        return IdlePollWait(self, poll, frame, client)

    def answer(self, poll: IdlePoll, frame: memoryview) -> bytes | None:
        """Return the cached response as a frame; None if the session has ended."""
        if poll.session is not None:
            try:
                self._sessions.continue_session(poll.session.session_id, poll.session.epoch, (), ())
            except OttlaError:
                return None
        for position, result, _, _ in poll.partitions:
            self._handler.answered(position, result, 0)
        return poll.response_to(frame)


class IdlePollWait:
    """One waiting poll: an entry in the timers, and a callback at each partition."""

    __slots__ = ("_client", "_due", "_poll", "_polls", "began_ns", "frame")

    def __init__(self, polls: IdlePolls, poll: IdlePoll, frame: memoryview, client: PollingClient) -> None:
        self._polls = polls
        self._poll = poll
        self._client = client
        self.frame = frame
        self.began_ns = perf_counter_ns()
        for idle in poll.partitions:
            idle.partition.on_commit.add(self._on_commit)
        self._due = polls.timers.add(self, client.active_s, poll.wait_s)

    def _on_commit(self) -> None:
        self._due.cancel(self)
        self._remove_callbacks()
        self._client.idle_poll_ended(self, None)

    def on_timeout(self) -> None:
        """Send the cached response: there were no new records."""
        self._remove_callbacks()
        self._client.idle_poll_ended(self, self._polls.answer(self._poll, self.frame))

    def _remove_callbacks(self) -> None:
        for idle in self._poll.partitions:
            idle.partition.on_commit.discard(self._on_commit)
