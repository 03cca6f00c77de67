"""Producers and consumers that record each operation in the history."""

import asyncio
import itertools
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ottla.chaos.clients.libraries import new_consumer, new_producer, own_timeout_s
from ottla.chaos.clients.ports import (
    ClientSetup,
    FatalClientError,
    FinalReader,
    MemberPositions,
    NotSentError,
    OffsetConsumer,
    StalledConsumerError,
    WorkloadConsumer,
)
from ottla.chaos.clients.settings import as_texts, producer_settings
from ottla.chaos.history import ERROR_MAX, ClientStarted, CommitOp, OpStatus, Polled, PollOp, SendOp
from ottla.chaos.recorder import HistoryRecorder
from ottla.client.errors import ClientError

COMMIT_EVERY_S = 1.0
ERROR_PAUSE_S = 0.1


class ClientProgress:
    """What a client has achieved so far."""

    def __init__(self) -> None:
        self.values: set[str] = set()
        """The values that were acknowledged or received."""
        self.last: dict[int, float] = {}
        """The time of the latest success on each partition."""
        self.errors = 0
        self.sent_at: dict[str, float] = {}
        """The values that wait for their acknowledgement, oldest first."""


class RecordedProducer:
    """Sends at a fixed rate to the partitions in turn. It does not slow down when acknowledgements are late."""

    def __init__(self, name: str, setup: ClientSetup, recorder: HistoryRecorder) -> None:
        self.name = name
        self._partitions = setup.partitions
        self._recorder = recorder
        self._producer = new_producer(setup)
        self.progress = ClientProgress()
        ordered = setup.kind in ("grpc", "kafka")
        idempotent = ordered or setup.kind == "publish"
        is_librdkafka = setup.kind == "kafka" and setup.sockets is None
        settings = as_texts(producer_settings(setup))
        recorder.record(
            ClientStarted(
                recorder.now(),
                name,
                idempotent=idempotent,
                ordered=ordered,
                bumps_epoch=is_librdkafka,
                settings=settings,
                timeout_s=own_timeout_s(setup.kind, settings),
            )
        )

    async def produce(self, rate: float, stop: asyncio.Event) -> None:
        """Send `rate` records a second until `stop` is set, and wait for their results. Raises ClientError."""
        try:
            await self._producer.connect()
            due = self._recorder.now()
            async with asyncio.TaskGroup() as tasks:
                for number in itertools.count():
                    if stop.is_set():
                        break
                    tasks.create_task(self._send(number % self._partitions, f"{self.name}/{number}"))
                    due += 1 / rate
                    await asyncio.sleep(due - self._recorder.now())
        finally:
            await self._producer.disconnect()

    async def _send(self, partition: int, value: str) -> None:
        recorder, start, offset, reason = self._recorder, self._recorder.now(), -1, ""
        status: OpStatus = "info"
        self.progress.sent_at[value] = start
        try:
            offset, status = await self._producer.send_value(partition, value), "ok"
            self.progress.values.add(value)
            self.progress.last[partition] = recorder.now()
        except ClientError as error:
            status, reason = "fail" if isinstance(error, NotSentError) else "info", str(error)[:ERROR_MAX]
            self.progress.errors += 1
        finally:
            del self.progress.sent_at[value]
            recorder.record(SendOp(recorder.now(), start, self.name, partition, value, status, offset, reason))


class RecordedConsumer:
    """Polls without a pause. A group member commits once a second."""

    def __init__(self, name: str, setup: ClientSetup, progress: ClientProgress, recorder: HistoryRecorder) -> None:
        self._name = name
        self._setup = setup
        self._progress = progress
        """The members of a group share it."""
        self._recorder = recorder
        self._positions = MemberPositions(name, recorder)
        self._sessions = itertools.count()

    @asynccontextmanager
    async def _connected(self) -> AsyncIterator[WorkloadConsumer]:
        setup = self._setup._replace(seed=f"{self._setup.seed} {next(self._sessions)}")
        self._positions.uncommitted.clear()
        consumer = new_consumer(setup, self._positions)
        try:
            await consumer.connect()
            yield consumer
        finally:
            await consumer.disconnect()

    async def consume(self, rejoin_s: float | None) -> None:
        """Read until cancelled. After each `rejoin_s` seconds, a group member leaves and joins as a new one."""
        now = self._recorder.now
        while True:
            leave_at = now() + rejoin_s if rejoin_s and self._setup.group else math.inf
            try:
                async with self._connected() as consumer:
                    commit_at = now() + COMMIT_EVERY_S
                    while now() < leave_at:
                        await self._poll(consumer)
                        if self._setup.group and now() >= commit_at:
                            await self._commit(consumer)
                            commit_at = now() + COMMIT_EVERY_S
            except ClientError as error:
                await self._record_error(error)
            except FatalClientError as error:
                self._recorder.record_violation("crash", f"{self._name} ended: {error}")
                return

    async def read_to_end(self, timeout_s: float) -> None:
        """Read the whole topic. Raises TimeoutError if nothing arrives for `timeout_s`, and ClientError."""
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(timeout_s) as limit, self._connected() as consumer:
            assert isinstance(consumer, FinalReader)
            ends = None
            while ends is None:
                try:
                    ends = await consumer.end_offsets()
                except ClientError as error:
                    await self._record_error(error)
            while any(self._positions.uncommitted.get(partition, 0) < end for partition, end in enumerate(ends)):
                if await self._poll(consumer):
                    limit.reschedule(loop.time() + timeout_s)

    async def _poll(self, consumer: WorkloadConsumer) -> list[Polled]:
        try:
            records = await consumer.poll_values()
        except StalledConsumerError:
            raise
        except ClientError as error:
            await self._record_error(error)
            return []
        now = self._recorder.now()
        if records:
            self._recorder.record(PollOp(now, self._name, tuple(records)))
        for partition, offset, value in records:
            self._positions.uncommitted[partition] = offset + 1
            self._progress.values.add(value)
            self._progress.last[partition] = now
        return records

    async def _record_error(self, error: ClientError) -> None:
        self._recorder.record(PollOp(self._recorder.now(), self._name, (), str(error)[:ERROR_MAX]))
        self._progress.errors += 1
        await asyncio.sleep(ERROR_PAUSE_S)

    async def _commit(self, consumer: WorkloadConsumer) -> None:
        offsets, self._positions.uncommitted = self._positions.uncommitted, {}
        if not offsets or not isinstance(consumer, OffsetConsumer):
            return
        start, reason = self._recorder.now(), ""
        status: OpStatus = "info"
        try:
            await consumer.commit_offsets(offsets)
            status = "ok"
        except ClientError as error:
            reason = str(error)[:ERROR_MAX]
            self._progress.errors += 1
        finally:
            self._recorder.record(CommitOp(self._recorder.now(), start, self._name, offsets, status, reason))
