"""One client's connection: it answers requests in order, and a slow request delays only this connection.

Produce requests begin as they arrive, before earlier ones are acknowledged: they are appended in order, and a
pipelining producer does not wait for one fsync after the other. All other requests run one at a time.
"""

import asyncio
import struct
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from time import perf_counter_ns
from typing import Any, ClassVar, Final, Literal, Protocol, cast

from ottla.cluster.counters import RequestDurations
from ottla.cluster.limits.receive_budget import ReceiveBudget
from ottla.cluster.limits.request_progress import PROGRESS_DEADLINE_S
from ottla.cluster.limits.send_budget import Reservation, SendBudget
from ottla.cluster.listeners.kafka.fetch_pace import FetchPace, is_librdkafka
from ottla.cluster.listeners.kafka.idle_polls import IdlePoll, IdlePollWait
from ottla.cluster.listeners.kafka.lost_cluster import closes_after_metadata, closes_at_find_coordinator
from ottla.cluster.listeners.kafka.protocol_error_log import ProtocolErrorLog
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.listeners.kafka.responders import RequestResponder
from ottla.cluster.listeners.kafka.response_slot import OrderedResponseSlot
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.cluster.security.tls.tls_transport import certified_principal, client_host
from ottla.cluster.services.failed_batches import new_connection_id
from ottla.cluster.settings.endpoints import Endpoint
from ottla.common.node_log import get_logger
from ottla.common.rounds import RoundLimiter
from ottla.records.buffer import Buffer
from ottla.wire.api_keys import ApiKey
from ottla.wire.errors import WireError
from ottla.wire.frames import FrameAssembler
from ottla.wire.headers import RequestHeader

log = get_logger("kafka")

_LENGTH = struct.Struct(">i")
# Maximum number of unanswered requests on one connection. Above it, nothing more is read.
MAX_IN_FLIGHT = 256
SOFTWARE_MAX = 50
# Maximum size of requests without records: decoding them blocks the event loop.
NON_PRODUCE_MAX_BYTES = 8 << 20
# Size of unsent responses above which no new request begins. Above it, they also count towards the shared limit.
WRITE_HIGH_WATER = 256 << 10
# Requests that wait for other members of a group.
REBALANCE_APIS = (ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP)
METRIC_NAMES = {int(key): key.name.title().replace("_", "") for key in ApiKey} | {int(ApiKey.FETCH): "FetchConsumer"}
"""The names of requests in metrics."""
LEAVE_GROUP = ApiKey.LEAVE_GROUP.to_bytes(2)
FETCHES = (ApiKey.FETCH.to_bytes(2), ApiKey.SHARE_FETCH.to_bytes(2))


class ListenerContext(Protocol):
    """The listener of a connection, with the state that all its connections share."""

    endpoint: Endpoint
    scratch: bytearray
    max_request_bytes: int
    dispatcher: RequestResponder
    budget: ReceiveBudget
    unsent: SendBudget
    pace: FetchPace
    error_log: ProtocolErrorLog
    requests: RequestDurations
    round_limiter: RoundLimiter

    def now_s(self) -> float:
        """Return the event loop's time."""
        ...

    def admit(self, connection: KafkaConnection) -> str | None:
        """Register a new connection. Returns the reason if it must be refused, or None."""
        ...

    def left(self, connection: KafkaConnection) -> None:
        """Unregister a closed connection."""
        ...

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a request's coroutine in a task."""
        ...


class KafkaConnection(asyncio.BufferedProtocol):
    """Handles one client's connection. An idle connection has no buffer and no queue.

    Subclasses extend its methods, but never touch its private fields.
    """

    __slots__ = (
        "_fetch_due_s", "_id", "_input", "_muted", "_opened_s", "_output", "_queued", "_read_paused", "_received_ns",
        "_running", "_silent_s", "_slots", "_transport", "_unsent", "active_s", "caller", "frames", "idle_poll",
        "is_librdkafka", "listener", "software",
    )  # fmt: skip

    _is_barrier: ClassVar[Callable[[Any, memoryview], bool] | None] = None
    """A subclass's method that says whether a request must wait for all earlier responses. None saves the call."""

    def __init__(self, listener: ListenerContext) -> None:
        self.listener: Final = listener
        self.frames: Final = FrameAssembler(listener.scratch, listener.max_request_bytes)
        self._id = new_connection_id()
        self._transport: asyncio.Transport | None = None
        self._queued: deque[memoryview] | None = None
        self._slots: deque[OrderedResponseSlot] | None = None
        self._running = 0
        """The number of running requests that later ones must wait for."""
        self._input: Literal["complete", "partial", "starved"] = "complete"
        """partial: an incomplete request counts in the listener's budget. starved: it also waits for more memory."""
        self._output: Literal["idle", "dispatching", "scheduled"] = "idle"
        """Unless idle, a new response is left to the loop that dispatches requests, or to a scheduled call."""
        self._read_paused = False
        self._silent_s: float | None = None
        """For how long the checks have seen no progress. None if the client has sent or reading has resumed since."""
        self._unsent: Reservation | None = None
        """Set while the client reads too slowly."""
        self._muted: asyncio.TimerHandle | None = None
        self.is_librdkafka = False
        self.active_s = self._opened_s = self._fetch_due_s = 0.0
        self._received_ns = 0
        self.idle_poll: IdlePoll | None = None
        self.software = ""
        """The name and the version that the client has sent in ApiVersions."""
        self.caller = Caller(ANONYMOUS, "", "", listener.endpoint.name)
        """The client's identity, as far as it is known. All later requests share it."""

    @property
    def host(self) -> str:
        """The client's address."""
        return self.caller.host

    @property
    def working(self) -> bool:
        """Whether a request is unanswered or the client is throttled."""
        return self._running > 0 or bool(self._slots) or self._muted is not None

    @property
    def age_s(self) -> float:
        """The time since the connection was opened."""
        return self.listener.now_s() - self._opened_s

    @property
    def gone(self) -> bool:
        """Whether the connection is closed."""
        return self._transport is None

    @property
    def is_closing(self) -> bool:
        """Whether the connection is closed or about to be."""
        return self._transport is None or self._transport.is_closing()

    @property
    def queued_requests(self) -> int:
        """The number of received requests that have not begun."""
        return len(self._queued or ())

    @property
    def unsent_bytes(self) -> int:
        """The size of the responses that the operating system has not taken yet."""
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    @property
    def session_expired(self) -> bool:
        """Whether the login has expired. A connection without a login never expires."""
        return False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection, or refuse it."""
        self._transport = cast("asyncio.Transport", transport)
        host = client_host(transport) or "local"
        self.caller = self.caller._replace(principal=certified_principal(transport), host=host)
        self.active_s = self._opened_s = self.listener.now_s()
        refusal = self.listener.admit(self)
        if refusal is not None:
            if self.listener.error_log.due(self.host, self.active_s) is not None:
                log.warning("connection refused", peer=self.host, reason=refusal)
            self.close()
            return
        self._transport.set_write_buffer_limits(high=WRITE_HIGH_WATER)

    def connection_lost(self, _exc: Exception | None) -> None:
        """Drop the remaining requests. Answers to running ones are discarded."""
        self._transport = None
        self._queued = None
        self._release_unsent()
        if self._muted is not None:
            self._muted.cancel()
        self.listener.left(self)

    def get_buffer(self, _sizehint: int) -> memoryview:
        """Return the buffer for the next bytes."""
        # With TLS, a part of a record is progress too, but does not reach `buffer_updated`.
        self._silent_s = None
        return self.frames.buffer()

    def buffer_updated(self, nbytes: int) -> None:
        """Take the received bytes and begin complete requests."""
        self.active_s = self.listener.now_s()
        try:
            frames = self.frames.received(nbytes)
        except WireError as error:
            self.refuse(str(error))
            return
        if self.frames.held_bytes or self._input != "complete":
            self._update_budget()
        if not frames:
            self._pause_or_resume_reading()
            return
        if self.idle_poll is not None and len(frames) == 1 and self._repeat_idle_poll(frames[0]):
            return
        if self._queued is None:
            self._queued = deque()
        self._queued.extend(frames)
        self._received_ns = perf_counter_ns()
        self._process_requests()

    def _update_budget(self) -> None:
        held_bytes = self.frames.held_bytes
        may_read = self.listener.budget.update(self, self.caller.principal, held_bytes)
        self._input = "complete" if not held_bytes else "partial" if may_read else "starved"

    def _set_principal(self, principal: str) -> None:
        """Change the principal at a login. An incomplete request then counts for the new one."""
        self.caller = self.caller._replace(principal=principal)
        if self._input != "complete" and not self.gone:
            self._update_budget()
            self._pause_or_resume_reading()

    def check_progress(self, interval_s: float) -> None:
        """Close the connection if its incomplete request has missed the deadline for progress. The listener calls this
        every `interval_s`.
        """
        if self._input == "complete" or self._read_paused:
            return
        self._silent_s = 0.0 if self._silent_s is None else self._silent_s + interval_s
        if self._silent_s > PROGRESS_DEADLINE_S:
            self.refuse(f"no byte of its incomplete request has arrived for {PROGRESS_DEADLINE_S:g} s")
            # `close` would keep the memory until the client has read all responses.
            self.abort()

    def resume_reading(self) -> None:
        """Continue to read: there is memory for this connection's requests again."""
        self._input = "partial"
        self._pause_or_resume_reading()

    def mute(self, seconds: float) -> None:
        """Throttle the client: responses are sent, but nothing is read (KIP-219)."""
        until_s = self.listener.now_s() + seconds
        if self._muted is not None:
            if self._muted.when() >= until_s:
                return
            self._muted.cancel()
        self._muted = asyncio.get_running_loop().call_at(until_s, self._unmute)
        self._pause_or_resume_reading()

    def _unmute(self) -> None:
        self._muted = None
        self._process_requests()

    def pause_writing(self) -> None:
        """Stop beginning requests: the client reads too slowly."""
        self._unsent = self.listener.unsent.reserve(self.caller.principal, self._id)
        self._unsent.resize(self.unsent_bytes)

    def resume_writing(self) -> None:
        """Begin requests again: the client has caught up."""
        self._release_unsent()
        self._process_requests()

    def _release_unsent(self) -> None:
        if self._unsent is not None:
            self._unsent.resize(0)
            self._unsent = None

    def refuse(self, reason: str) -> None:
        """Log the error and close the connection: after an invalid request the rest of the stream cannot be trusted."""
        suppressed = self.listener.error_log.due(self.host, self.listener.now_s())
        if suppressed is not None:
            log.warning(
                "connection closed: bad request",
                peer=self.host,
                client=self.caller.client_id,
                reason=reason,
                **({"since_the_last_line": suppressed} if suppressed else {}),
            )
        self.close()

    def close(self) -> None:
        """Close the connection."""
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        """Close the connection at once, and drop unsent responses."""
        if self._transport is not None:
            self._transport.abort()

    def _drop_queued_requests(self) -> None:
        self._queued = None

    def _begin_own_request(self, api_key: int) -> OrderedResponseSlot:
        """Begin a request that a subclass answers itself. Later ones wait for `_end_own_request`."""
        self._running += 1
        return self._slot(api_key)

    def _end_own_request(self, slot: OrderedResponseSlot, pieces: Sequence[Buffer], *, close: bool) -> None:
        self._running -= 1
        slot.answer(pieces)
        if close and not self._running:
            self._send_responses()
            self.close()

    def record_duration(self, api_key: int, duration_ns: int) -> None:
        """Record the duration of a request."""
        self.listener.requests.record_duration(METRIC_NAMES[api_key], duration_ns)

    def answered(self) -> None:
        """Send available responses. Those that become available together are sent with one system call, because the
        call takes longer than creating a response.
        """
        if self._output != "idle":
            return
        if self._slots is not None and len(self._slots) > 1:
            self._output = "scheduled"
            asyncio.get_running_loop().call_soon(self._send_together)
        else:
            self._send_responses()
            self._process_requests()

    def _send_together(self) -> None:
        self._output = "idle"
        self._send_responses()
        self._process_requests()

    def _send_responses(self) -> None:
        """Send all available responses in order."""
        slots = self._slots
        pieces: list[Buffer] = []
        while slots and slots[0].pieces is not None:
            body = slots.popleft().pieces
            if body:
                size = sum(map(len, body))
                self.listener.dispatcher.clients[self.caller].bytes_out += size
                pieces.append(_LENGTH.pack(size))
                # asyncio's `writelines` tries forever to send an empty last piece.
                pieces += filter(len, body)
        if not slots:
            self._slots = None
        if pieces and self._transport is not None and not self._transport.is_closing():
            self._transport.writelines(pieces)

    def _process_requests(self) -> None:
        """Begin as many requests as allowed, and pause reading if some are left."""
        before, self._output = self._output, "dispatching"
        try:
            while self._queued and self._may_dispatch():
                self._dispatch_queued()
                self._send_responses()
        finally:
            self._output = before
        self._pause_or_resume_reading()
        if not self._queued:
            self._queued = None

    def _dispatch_queued(self) -> None:
        queued = self._queued
        while queued and self._may_dispatch():
            frame = queued.popleft()
            try:
                self._dispatch_request(frame)
            except WireError as error:
                self.refuse(str(error))
                queued.clear()

    def _may_dispatch(self) -> bool:
        if (
            self._slots
            and (
                len(self._slots) >= MAX_IN_FLIGHT
                # Records that wait behind another response would be outside the listener's budget.
                or (self._queued and self._queued[0][:2] in FETCHES)
                or (self._is_barrier and self._queued and self._is_barrier(self._queued[0]))
            )
        ):
            return False
        return (not self._running or self._overtakes()) and self._unsent is None and self._muted is None

    def _overtakes(self) -> bool:
        """Whether the next request ends the wait of the current one. A member that leaves while it joins would
        otherwise stay in the group until all other members have joined, and they would then wait for it.
        """
        slots, queued = self._slots, self._queued
        return bool(slots and slots[-1].api_key in REBALANCE_APIS and queued and queued[0][:2] == LEAVE_GROUP)

    def _pause_or_resume_reading(self) -> None:
        behind = bool(self._queued) or self._input == "starved" or self._muted is not None
        if behind == self._read_paused or self._transport is None or self._transport.is_closing():
            return
        self._read_paused = behind
        if behind:
            self._transport.pause_reading()
        else:
            self._silent_s = None
            self._transport.resume_reading()

    def _dispatch_request(self, frame: memoryview) -> None:
        listener = self.listener
        header = listener.dispatcher.header(frame)
        if len(frame) > NON_PRODUCE_MAX_BYTES and header.api_key != ApiKey.PRODUCE:
            raise WireError(
                f"a {ApiKey(header.api_key).name} request of {len(frame)} bytes; only Produce may be longer than "
                f"{NON_PRODUCE_MAX_BYTES}"
            )
        client = self._client(header)
        self._count_request(frame)
        if header.api_key == ApiKey.PRODUCE:
            rest = listener.dispatcher.produce.handle_produce(
                client, header, frame, self._slot(header.api_key), self.close
            )
            if rest is not None:
                self._running += 1
                listener.spawn(self._finish_slow_produce(rest))
        else:
            self._running += 1
            listener.spawn(self._serve(client, header, frame, self._slot(header.api_key)))

    def _count_request(self, frame: memoryview) -> None:
        counts = self.listener.dispatcher.clients[self.caller]
        counts.requests += 1
        counts.bytes_in += len(frame)

    def _client(self, header: RequestHeader) -> Client:
        if header.client_id != self.caller.client_id:
            self.caller = self.caller._replace(client_id=header.client_id)
        return Client(self.caller, header.api_version, self, self._received_ns, self._id)

    def _repeat_idle_poll(self, frame: memoryview) -> bool:
        """Wait for new records if this repeats the last poll, which found none. Returns False for any other request."""
        if self._slots or self._queued or not self._may_dispatch():
            return False
        if self.is_librdkafka and self._fetch_due_s > self.listener.now_s():
            return False
        assert self.idle_poll is not None
        if self.listener.dispatcher.idle_polls.wait_for_records(self.idle_poll, frame, self) is None:
            return False
        self._count_request(frame)
        self._running += 1
        return True

    def idle_poll_ended(self, wait: IdlePollWait, response: bytes | None) -> None:
        """Send the answer after the wait, or process the poll as a normal Fetch if there is none."""
        if response is None:
            slot = self._slot(ApiKey.FETCH)
            self.listener.round_limiter.call(partial(self._fetch_after_idle_poll, wait.frame, slot))
            return
        self._running -= 1
        self.record_duration(ApiKey.FETCH, perf_counter_ns() - wait.began_ns)
        self.listener.dispatcher.clients[self.caller].bytes_out += len(response) - _LENGTH.size
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(response)
        if self._queued:
            self._process_requests()

    def _fetch_after_idle_poll(self, frame: memoryview, slot: OrderedResponseSlot) -> None:
        header = self.listener.dispatcher.header(frame)
        self.listener.spawn(self._serve(self._client(header), header, frame, slot))

    async def _finish_slow_produce(self, rest: Coroutine[Any, Any, None]) -> None:
        """Finish a slow Produce. Later requests wait, so that nothing is appended before it."""
        try:
            await rest
        except Exception:
            log.exception("request failed", api=ApiKey.PRODUCE)
            self.close()
        self._running -= 1
        self._process_requests()

    def _slot(self, api_key: int) -> OrderedResponseSlot:
        slot = OrderedResponseSlot(self, api_key)
        if self._slots is None:
            self._slots = deque()
        self._slots.append(slot)
        return slot

    async def _serve(self, client: Client, header: RequestHeader, frame: memoryview, slot: OrderedResponseSlot) -> None:
        dispatcher = self.listener.dispatcher
        pieces: Sequence[Buffer] = ()
        try:
            if header.api_key == ApiKey.FETCH and self.is_librdkafka:
                pieces = await self._paced_fetch(client, header, frame, slot)
            elif header.api_key == ApiKey.API_VERSIONS:
                pieces, software = dispatcher.api_versions(header, frame)
                self.is_librdkafka = is_librdkafka(software)
                self.software = f"{software.name[:SOFTWARE_MAX]} {software.version[:SOFTWARE_MAX]}".strip()
            elif header.api_key == ApiKey.FIND_COORDINATOR and closes_at_find_coordinator(dispatcher.lease_expired_s()):
                self.close()
            else:
                pieces = await dispatcher.serve(client, header, frame, slot.mute)
        except WireError as error:
            self.refuse(str(error))
        except Exception:
            # A bug must only cost this client its connection.
            log.exception("request failed", api=header.api_key, version=header.api_version)
            self.close()
        self._running -= 1
        slot.answer(pieces)
        is_last_metadata = header.api_key == ApiKey.METADATA and not self._slots
        if is_last_metadata and closes_after_metadata(dispatcher.lease_expired_s(), self.age_s):
            self.close()

    async def _paced_fetch(
        self, client: Client, header: RequestHeader, frame: memoryview, slot: OrderedResponseSlot
    ) -> Sequence[Buffer]:
        listener = self.listener
        wait_s = self._fetch_due_s - listener.now_s()
        if wait_s > 0:
            await asyncio.sleep(wait_s)
        pieces = await listener.dispatcher.serve(client, header, frame, slot.mute)
        self._fetch_due_s = listener.pace.next_s(pieces, self._fetch_due_s, listener.now_s())
        return pieces
