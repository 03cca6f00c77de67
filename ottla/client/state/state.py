"""Reads and changes single keys of a topic, without holding the topic in memory.

An update is a loop of Get, the function, and a conditional write with Get's cursor. The function must never be called
again while an attempt to write is in doubt, because both results could be stored. A conflict ends the doubt about all
attempts of its request. Any other refusal, such as that of an old cursor, says nothing about the earlier ones.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from math import inf
from typing import Self
from weakref import WeakValueDictionary

from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.cluster_view import ClusterView
from ottla.client.delayed.sender import plain_record, set_due
from ottla.client.errors import ClientError, ClosedError, DeliveryTimeoutError, NoBrokerError
from ottla.client.forks import process
from ottla.client.randomness import new_random
from ottla.client.record_limits import may_exceed
from ottla.client.records import ConsumerRecord, checked_headers_size
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.state.change import Change, Outgoing
from ottla.client.state.operation import Operation, found_record
from ottla.client.table.reader import OUT_OF_RANGE
from ottla.client.table.updates import check_function, check_timeout, checked_key, unknown_outcome
from ottla.client.tracing.context import tracing
from ottla.common.backoff import Backoff
from ottla.common.commands import command_line
from ottla.errors import ErrorCode
from ottla.v1 import messaging_pb2 as pb

MAX_CONCURRENT_UPDATES = 256
"""Further updates wait before their Get, so that no cursor ages in a queue."""
CONFLICT_PAUSE_S, MAX_CONFLICT_PAUSE_S = 0.025, 2.0
"""Losers that return too soon keep each other, and the winner, waiting."""
OUTDATED = (ErrorCode.KEY_CONFLICT, ErrorCode.CURSOR_TOO_OLD, *OUT_OF_RANGE)
"""The refusals that a new cursor can overcome."""

ChangeFunction = Callable[[bytes | None], bytes | Change | None]


@dataclass
class _Queue:
    """The updates of one key. Each has a deadline no earlier than those before it, so its wait needs no limit."""

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    advanced_s: float = -inf
    """When the last one has succeeded."""


class State:
    """Reads single keys of a topic from the cluster, and changes them together with the records that follow.

    Use it as `async with State("orders", "host:port") as orders`, or call `start` and `stop`. Unlike a `Table`, it
    keeps nothing in memory, and never returns an old value.

    Args:
        topic: The name of the topic. For `update`, it should be compacted.
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
        timeout_s: How long a call may take. For an update that waits for others of its key, the time starts again
            whenever one of them succeeds.
        allow_expiry: Let `update` write to a topic whose retention deletes records by age or size, and with them their
            keys.
    """

    def __init__(
        self, topic: str, bootstrap: BootstrapOrConfig = None, *, timeout_s: float = 60, allow_expiry: bool = False
    ) -> None:
        check_timeout(timeout_s)
        self._topic = topic
        self._timeout_s = timeout_s
        self._allow_expiry = allow_expiry
        self._rng = new_random()
        self._view = ClusterView(bootstrap)
        self._values = ValueStore(self._view.config)
        self._queues = WeakValueDictionary[bytes, _Queue]()
        self._slots = asyncio.Semaphore(MAX_CONCURRENT_UPDATES)
        self._loses_keys = False
        """As of `start`: a program that works must not end because somebody has changed a setting."""
        self._is_started = self._is_stopped = False

    async def start(self) -> Self:
        """Connect to the cluster.

        Raises:
            BrokerError: The topic does not exist, or the client may not use it.
            NoBrokerError: No node has answered within `timeout_s`.
        """
        if self._is_started:
            return self
        tracing.start()
        operation = Operation(self._view, self._rng)
        try:
            async with self._time_limit(operation, NoBrokerError, f"{self._topic} was not found"):
                await operation.learn_of(self._topic)
        except BaseException:
            await self.stop()
            raise
        self._loses_keys = self._view.topics[self._topic].has_retention and not self._allow_expiry
        self._is_started = True
        return self

    async def stop(self) -> None:
        """Close the connections. Calls in progress fail, and every later one raises ClosedError."""
        self._is_stopped = True
        await self._view.close()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def get(self, key: bytes, *, partition: int | None = None) -> bytes | None:
        """Return a key's value, or None if it has none. This sees every write that was acknowledged before the call.

        It waits while an open transaction has written the key.

        Args:
            key: The key to read.
            partition: Where the key's writers put it, if that is not the partition that `Producer` chooses by default.

        Raises:
            BrokerError: The cluster has refused the call. The code is KEY_MAY_BE_ELSEWHERE if, for example, the topic
                has gained partitions or a producer has used another partitioner.
            NoBrokerError: There was no answer within `timeout_s`.
            ClaimCheckError: The value is in an object store, and cannot be read.
        """
        record = await self.get_record(key, partition=partition)
        return None if record is None else record.value

    async def get_record(self, key: bytes, *, partition: int | None = None) -> ConsumerRecord | None:
        """Do the same as `get`, but return the whole record.

        Args:
            key: The key to read.
            partition: As in `get`.
        """
        self._check_usable()
        operation = Operation(self._view, self._rng)
        request = pb.GetRequest(topic=self._topic, key=checked_key(key), partition=partition)
        async with self._time_limit(operation, NoBrokerError, f"the key {key!r:.60} of {self._topic} was not read"):
            return await self._resolved(await operation.get(request))

    async def update(self, key: bytes, function: ChangeFunction, *, partition: int | None = None) -> bytes | None:
        """Store at most one result of `function`, computed from the key's latest value, and return the key's new value.

        Updates of the same key take turns. A cancelled update may still be stored. It also raises the errors of `get`.

        Args:
            key: The key to change.
            function: Takes the key's value, and returns the new one, or a `Change` with further records. None stands
                for an absent key, so returning None deletes the key. If it returns the value that it has got, or raises
                an exception, nothing is stored. It is called again after a conflict, so it must have no side effects.
            partition: As in `get`.

        Raises:
            UnknownOutcomeError: The whole result may be stored, now or later. After any other error, nothing is stored.
            DeliveryTimeoutError: The update has not succeeded within `timeout_s`.
            BrokerError: The cluster has refused a record, for example because its topic does not exist.
            ClientError: The topic's retention can delete the latest value of a key, and `allow_expiry` is false.
        """
        self._check_usable()
        check_function(function)
        if self._loses_keys:
            raise ClientError(
                f"{self._topic} deletes records by age or size, so it would lose keys that are not written again: run "
                f"`{command_line('ottla topics alter {} --config cleanup.policy=compact', self._topic)}`, or pass "
                "allow_expiry=True if its keys may expire"
            )
        request = pb.GetRequest(topic=self._topic, key=checked_key(key), partition=partition)
        queue, operation = self._queues.setdefault(key, _Queue()), Operation(self._view, self._rng)
        now_s, failure = asyncio.get_running_loop().time, f"the key {key!r:.60} of {self._topic} was not updated"
        called_s = now_s()
        try:
            async with (
                queue.turn,
                self._time_limit(operation, DeliveryTimeoutError, failure, max(called_s, queue.advanced_s)),
                self._slots,
            ):
                value = await self._update(operation, request, function)
                queue.advanced_s = now_s()
                return value
        except Exception as error:
            if not operation.is_in_doubt:
                raise
            raise unknown_outcome(self._topic, key, error) from error

    def _check_usable(self) -> None:
        process.check()
        if self._is_stopped:
            raise ClosedError(f"the state {self._topic} was stopped")
        if not self._is_started:
            raise ClientError(f"the state {self._topic} is not started: call `start`, or use `async with`")
        self._view.check_cluster()

    def _time_limit(
        self, operation: Operation, error: type[ClientError], what: str, since_s: float | None = None
    ) -> AbstractAsyncContextManager[None]:
        since_s = asyncio.get_running_loop().time() if since_s is None else since_s
        return operation.time_limit(since_s + self._timeout_s, error, f"{what} within {self._timeout_s:g} s")

    async def _resolved(self, response: pb.GetResponse) -> ConsumerRecord | None:
        record = found_record(self._view, self._topic, response)
        return None if record is None else await self._values.resolved(record)

    async def _update(self, operation: Operation, request: pb.GetRequest, function: ChangeFunction) -> bytes | None:
        backoff = Backoff(CONFLICT_PAUSE_S, MAX_CONFLICT_PAUSE_S, rng=self._rng)
        while True:
            response = await operation.get(request)
            record = await self._resolved(response)
            old_value = None if record is None else record.value
            result = function(old_value)
            # Get is linearizable, so a decision to change nothing needs no write to confirm it.
            if result == old_value:
                return old_value
            change = result if isinstance(result, Change) else Change(result)
            # With the partition, a repeat also works after the topic has gained some.
            own = Outgoing(self._topic, request.key, change.value, response.partition)
            publishes = [await self._publish_of(operation, each) for each in (own, *change.records)]
            try:
                await operation.write(self._write_request(response.cursor, *publishes))
                return change.value
            except ClientError as error:
                if operation.is_in_doubt or error.code not in OUTDATED:
                    raise
            await asyncio.sleep(backoff.next_s())

    async def _publish_of(self, operation: Operation, record: Outgoing) -> pb.PublishRequest:
        topic, key, value, partition, headers, due = record
        if tracing.is_active:
            headers = tracing.headers(topic, headers)
        if value and self._values.url:
            if topic not in self._view.topics:
                await operation.learn_of(topic)
            size = len(key or b"") + len(value) + checked_headers_size(headers)
            if may_exceed(self._view.topics[topic].max_message_bytes, size):
                value, headers = await self._values.upload(topic, value, headers)
        publish = pb.PublishRequest(topic=topic, records=[plain_record(key, value, headers)], partition=partition)
        if due is not None:
            set_due(publish, due)
        return publish

    def _write_request(
        self, cursor: str, own: pb.PublishRequest, *others: pb.PublishRequest
    ) -> pb.PublishConditionalRequest | pb.PublishAtomicConditionalRequest:
        request_id = self._rng.randbytes(16).hex()
        if others:
            return pb.PublishAtomicConditionalRequest(publish=own, cursor=cursor, others=others, request_id=request_id)
        # A single record needs no transaction.
        own.request_id = request_id
        return pb.PublishConditionalRequest(publish=own, cursor=cursor)
