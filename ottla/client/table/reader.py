"""Keeps the values of a table current with Read, through failures of nodes.

One call of Read is open at a time, and each continues at the cursor of the one before. Only a call's `caught_up` proves
that the values are current, as of the start of that call. So a refresh begins a new call. So does a pause of the
program: responses may have piled up meanwhile, and nothing in them says how old they are.

If the cursor is out of range, the reader fills a new state from the beginning of the topic. A state must never be
visible before it has caught up.
"""

import asyncio
import logging
import random
from collections.abc import Callable
from typing import Any
from weakref import WeakSet

import grpc
import grpc.aio

from ottla.client.channels import MAX_MESSAGE_BYTES
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import (
    DENIALS,
    UNREACHABLE,
    AuthenticationError,
    BrokerError,
    ClientError,
    NoBrokerError,
    RecordTooLargeError,
    is_refusal,
    plain_reason,
    raise_error,
)
from ottla.client.table.holds import Holds
from ottla.client.table.state import Retention, TableState, undeleted_key
from ottla.client.table.watcher import Watcher
from ottla.common.clock import wall_ms
from ottla.common.commands import command_line
from ottla.common.concurrency import cancelled_by_us, run_until_first_ends
from ottla.errors import ErrorCode
from ottla.v1 import admin_pb2, common_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

log = logging.getLogger("ottla")

MAX_PARTITIONS = 200
"""The limit of one call of Read."""
KEEPALIVE_MS, SILENCE_S = 1000, 3.0
"""The node responds every second, so three seconds of silence mean that it hangs."""
SILENCE_MAX_S = 60.0
"""A large response may take longer on a slow link. So the limit doubles after each silence, until the table has caught
up.
"""
RETRY_S, MAX_BACKOFF_S = 0.25, 5.0
RETENTION_CHECK_S = 10.0
OUT_OF_RANGE = (ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.POSITION_OUT_OF_RANGE, ErrorCode.INCONSISTENT_TOPIC_ID)


class TableReader:
    """Owns the state of a table."""

    def __init__(self, view: ClusterView, topic: str, rng: random.Random, *, allow_expiry: bool) -> None:
        self._view = view
        self._topic = topic
        self._rng = rng
        self._allow_expiry = allow_expiry
        self.state = TableState()
        """The visible state."""
        self._filling = self.state
        """The state that receives the records. During a rebuild, it is not the visible one."""
        self.problem: Exception | None = NoBrokerError("no node has responded yet")
        """Why the values of all partitions may be stale; None while the reader follows the topic."""
        self.holds = Holds()
        self.watchers = WeakSet[Watcher]()
        self._permanent_error: BaseException | None = None
        self._retention = Retention()
        self._backoff_s = 0.0
        self._silence_s = SILENCE_S
        self._active_ms = wall_ms()
        """When the last call began or had a response. The wall clock also runs while the machine sleeps."""
        self._calls = 0
        self._caught_up_call = 0
        """The number of the last call that has caught up."""
        self._is_refresh_wanted = False
        self._undeleted_keys = 0
        self._changed = asyncio.Event()

    @property
    def is_stale(self) -> bool:
        """Whether the values may be more than a few seconds old. Any thread may ask, also before the reader wakes."""
        # In this order, because `_note_activity` sets the problem before the time.
        return self._is_overdue or self.problem is not None or self.holds.longest is not None

    @property
    def _is_overdue(self) -> bool:
        return wall_ms() - self._active_ms > 1000 * self._silence_s

    def _note_activity(self) -> bool:
        """Return whether the reader was paused, which makes the values stale until a new call has caught up."""
        if was_paused := self._is_overdue:
            self.problem = self.problem or ClientError("it is still catching up after a pause of the program")
        self._active_ms = wall_ms()
        return was_paused

    def check(self) -> None:
        """Raise the error that has ended the table, if any. Any thread may call this."""
        if self._permanent_error is not None:
            # Otherwise each use would lengthen the traceback.
            raise self._permanent_error.with_traceback(None)

    def end(self, error: BaseException) -> None:
        """Make every wait and every later use raise `error`."""
        self._permanent_error = error
        self.problem = ClientError(str(error))
        self._notify()

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait until a condition on the state holds. Raises the errors of `check`."""
        self.check()
        while not condition():
            await self._changed.wait()
            self.check()

    async def refresh(self) -> None:
        """Wait until a call that begins after this moment has caught up. Concurrent refreshes share that call."""
        earlier_calls, self._is_refresh_wanted = self._calls, True
        self._notify()
        await self.wait_until(lambda: self._caught_up_call > earlier_calls)

    async def follow_topic(self) -> None:
        """Read until cancelled, or raise a permanent error."""
        while True:
            try:
                if self.problem is not None:
                    await self._find_nodes()
                self._calls, self._is_refresh_wanted = self._calls + 1, False
                await run_until_first_ends(self._read(), self._wait_for_next_call())
            except ClientError as error:
                if error.code in OUT_OF_RANGE:
                    self._rebuild(str(error))
                elif error.retriable:
                    self.problem, self.holds = error, Holds()
                else:
                    raise self._explain(error) from None
                # The random part keeps many instances from calling together again and again.
                await asyncio.sleep(RETRY_S + self._rng.uniform(0, self._backoff_s))
                self._backoff_s = min(2 * self._backoff_s + RETRY_S, MAX_BACKOFF_S)

    async def watch_retention(self) -> None:
        """Warn if the topic of an open table gets a retention. Runs until cancelled."""
        while not self._allow_expiry:
            await asyncio.sleep(RETENTION_CHECK_S)
            try:
                # Unlike the settings, the metadata needs no further right.
                await self._view.refresh([self._topic])
                if self._has_retention != bool(self._retention.deleted_by):
                    await self._describe_retention()
            except (ClientError, grpc.aio.AioRpcError) as error:
                # If it lasts, the reading fails, too, and reports it.
                log.debug("cannot check the retention of %s: %s", self._topic, error)

    @property
    def _has_retention(self) -> bool:
        topic = self._view.topics.get(self._topic)
        return topic is not None and topic.has_retention

    def _notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    def _rebuild(self, reason: str) -> None:
        log.warning("the table %s is read again from the beginning: %s", self._topic, reason)
        self._filling = TableState()
        self.problem = ClientError(f"it is being read again from the beginning: {reason}")

    def _explain(self, error: ClientError) -> ClientError:
        if error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION or self._caught_up_call:
            return error
        message = (
            f"the topic {self._topic} does not exist: create it with "
            f"`{command_line('ottla topics create {} --config cleanup.policy=compact', self._topic)}`"
        )
        return BrokerError(common_pb2.Error(code=common_pb2.ERROR_CODE_UNKNOWN_TOPIC_OR_PARTITION, message=message))

    async def _find_nodes(self) -> None:
        try:
            await self._view.refresh([self._topic])
        except grpc.aio.AioRpcError as error:
            raise error_of_call("a node", error) from None
        topic = self._view.topics.get(self._topic)
        if topic is not None and len(topic.leaders) > MAX_PARTITIONS:
            raise ClientError(
                f"{self._topic} has {len(topic.leaders)} partitions, but a table reads at most {MAX_PARTITIONS}: "
                "use a topic with fewer"
            )

    async def _describe_retention(self) -> None:
        resource = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_TOPIC, name=self._topic)
        request = admin_pb2.DescribeConfigsRequest(resources=[resource])
        (described,) = (
            await self._view.call(lambda stub, timeout: stub.DescribeConfigs(request, timeout=timeout))
        ).resources
        if described.error.code == common_pb2.ERROR_CODE_UNKNOWN_TOPIC_OR_PARTITION:
            raise NoBrokerError(f"a node does not know the topic {self._topic} yet")
        if int(described.error.code) in DENIALS:
            retention = Retention(deleted_by="retention.ms or retention.bytes" if self._has_retention else "")
        else:
            raise_error(described)
            retention = Retention.of({entry.name: entry.value for entry in described.entries})
        if objection := retention.objection(self._topic, allow_expiry=self._allow_expiry):
            if not self._caught_up_call:
                raise ClientError(objection)
            # A program that works must not end because somebody has changed a setting.
            if retention != self._retention:
                log.warning("the table %s keeps running, but would not open again: %s", self._topic, objection)
        self._retention = retention

    async def _wait_for_next_call(self) -> None:
        # A call is never ended before it has caught up. Otherwise frequent refreshes would keep each other waiting.
        await self.wait_until(lambda: self._caught_up_call == self._calls and self._is_refresh_wanted)

    async def _read(self) -> None:
        """Apply the responses of one call. Returns if a new call should begin at once. Raises ClientError."""
        address, has_responded = self._view.choose_address(self._rng), False
        request = pb.ReadRequest(
            topic=self._topic,
            cursor=self._filling.cursor,
            keepalive_ms=KEEPALIVE_MS,
            max_response_bytes=MAX_MESSAGE_BYTES,
        )
        stream = None
        try:
            stub: Any = MessagingServiceStub(await self._view.connected_channel(address))
            self._note_activity()
            stream = stub.Read(request)
            while True:
                response = await self._next_response(stream, address)
                if self._note_activity():
                    return
                if not has_responded and self.problem is not None:
                    # Only now is it certain that the topic exists. Its settings may have changed during an outage.
                    await self._describe_retention()
                    self._note_activity()
                has_responded, self._backoff_s = True, 0.0
                self._apply(response)
        except (grpc.aio.AioRpcError, NoBrokerError) as cause:
            self._view.note_failure(address)
            error = cause if isinstance(cause, NoBrokerError) else error_of_call(address, cause)
            # A node ends a stream when its token expires, and the configuration may have a new token by now.
            if not (has_responded and isinstance(error, AuthenticationError)):
                raise error from None
        finally:
            if stream is not None:
                stream.cancel()

    async def _next_response(self, stream: Any, address: str) -> pb.ReadResponse:
        """Raises AioRpcError, and NoBrokerError if the stream hangs or ends."""
        limit_s = self._silence_s
        try:
            async with asyncio.timeout(limit_s):
                response = await stream.read()
        except TimeoutError:
            self._silence_s = min(2 * limit_s, SILENCE_MAX_S)
            raise NoBrokerError(f"{address} has not responded for {limit_s:g} s") from None
        except asyncio.CancelledError:
            if cancelled_by_us():
                raise
            response = None
        if not isinstance(response, pb.ReadResponse):
            raise NoBrokerError(f"{address} has ended the stream")
        return response

    def _apply(self, response: pb.ReadResponse) -> None:
        self._filling.apply(self._topic, response, list(self.watchers) if self._filling is self.state else ())
        # A new call reports a transaction only when it has reached it.
        if response.HasField("held_back") or response.caught_up or self._caught_up_call == self._calls:
            self.holds.note(response.held_back.offsets, asyncio.get_running_loop().time())
        if response.caught_up:
            if self._filling is not self.state:
                self._filling.note_differences(self.state, list(self.watchers))
            self.state, self.problem, self._caught_up_call = self._filling, None, self._calls
            self._silence_s = SILENCE_S
        elif isinstance(self.problem, NoBrokerError):
            self.problem = ClientError("it is still catching up")
        if self._caught_up_call == self._calls:
            self._warn_of_undeleted_keys()
        self._notify()

    def _warn_of_undeleted_keys(self) -> None:
        """Warn of the 1st, the 10th, the 100th and so on."""
        for key, partition in self.state.take_undeleted_keys():
            self._undeleted_keys += 1
            if str(self._undeleted_keys).rstrip("0") == "1":
                found = self.state.partitions_of(key)
                log.warning("%s", undeleted_key(self._topic, key, partition, found, self._undeleted_keys))


def error_of_call(address: str, error: grpc.aio.AioRpcError) -> ClientError:
    """Return the SDK's error for a failed call. It is `retriable` unless a node has refused the request for good."""
    if error.code() is grpc.StatusCode.UNAUTHENTICATED:
        return AuthenticationError(address, plain_reason(error))
    if error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" in (error.details() or ""):
        return RecordTooLargeError(f"the record is too large for gRPC, so use a smaller value: {error.details()}")
    is_answer = is_refusal(error) or error.code() is grpc.StatusCode.UNIMPLEMENTED
    if is_answer and error.code() not in (*UNREACHABLE, grpc.StatusCode.INTERNAL):
        return BrokerError.of_call(error)
    return NoBrokerError(f"{address}: {plain_reason(error)}")
