"""An application that reads, processes and writes in transactions, and that misbehaves on purpose."""

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass, field

from ottla.chaos.clients.ports import NotSentError
from ottla.chaos.clients.recorded import ERROR_PAUSE_S
from ottla.chaos.history import ERROR_MAX, OpStatus, TransactionOp, TransactionWrite
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import Ending
from ottla.chaos.transactions.libraries import new_transactional_producer
from ottla.chaos.transactions.ports import ProcessorSetup, TransactionalProducer
from ottla.chaos.transactions.reader import CommittedReader
from ottla.chaos.transactions.topics import TransactionTopics
from ottla.client.errors import ClientError
from ottla.common.concurrency import run_to_their_ends

BACK_TO_BACK_SHARE = 0.5
"""This share of the transactions begins while the markers of the one before may still be on their way."""


@dataclass
class _Transaction:
    """What has happened so far. Its fields are those of TransactionOp."""

    producer: TransactionalProducer
    ending: Ending
    status: OpStatus = "fail"
    writes: list[TransactionWrite] = field(default_factory=list)
    reads: tuple[str, ...] = ()


class Processor:
    """Owns one transactional id, and replaces its producer whenever that is killed, fenced or in doubt."""

    def __init__(
        self,
        name: str,
        setup: ProcessorSetup,
        topics: TransactionTopics,
        reader: CommittedReader | None,
        recorder: HistoryRecorder,
    ) -> None:
        self.name = name
        self._setup = setup
        self._topics = topics
        self._reader = reader
        """None for a processor that only writes."""
        self._recorder = recorder
        self._rng = random.Random(setup.client.seed)
        self._producer: TransactionalProducer | None = None
        self._position: int | None = None
        """The next offset of the input; None if the group coordinator must be asked."""
        self.last_commit: TransactionOp | None = None
        self.last_error = "no response"

    async def process(self, stop: asyncio.Event) -> None:
        """Run transactions until `stop` is set. Then commit one more, and leave one for the cluster to abort."""
        workload, rng, topics = self._setup.workload, self._rng, self._topics
        try:
            await self._commit_everywhere()
            while not stop.is_set():
                (ending,) = rng.choices(list(workload.endings), list(workload.endings.values()))
                await self._transact(ending, topics.random_partitions(rng))
                if ending == "abandon":
                    await self._wait_for_timeout()
                elif rng.random() >= BACK_TO_BACK_SHARE:
                    self._position = None
                    await asyncio.sleep(rng.uniform(0, 2 / workload.rate / (1 - BACK_TO_BACK_SHARE)))
            self._position = None
            await self._commit_everywhere()
            await self._transact("abandon", topics.partitions)
        finally:
            await self._kill_producer()

    async def commit_once(self) -> None:
        """Commit a record to every partition, and end."""
        try:
            await self._commit_everywhere()
        finally:
            await self._kill_producer()

    async def _commit_everywhere(self) -> None:
        before = self.last_commit
        while self.last_commit is before:
            await self._transact("commit", self._topics.partitions)
            await asyncio.sleep(ERROR_PAUSE_S)

    async def _kill_producer(self) -> None:
        producer, self._producer, self._position = self._producer, None, None
        if producer is not None:
            await producer.kill()

    async def _connected_producer(self) -> TransactionalProducer:
        while True:
            try:
                if self._producer is None:
                    client = self._setup.client._replace(seed=str(self._rng.random()))
                    self._producer = new_transactional_producer(self._setup._replace(client=client))
                    await self._producer.connect()
                if self._position is None:
                    self._position = await self._producer.committed_offset() if self._reader else 0
            except ClientError as error:
                self.last_error = str(error)
                await self._kill_producer()
                await asyncio.sleep(ERROR_PAUSE_S)
            else:
                return self._producer

    async def _transact(self, ending: Ending, partitions: Sequence[tuple[str, int]]) -> None:
        transaction = _Transaction(await self._connected_producer(), ending)
        start, reason, kill_after_s = self._recorder.now(), "", None
        if ending == "kill" and self.last_commit is not None:
            kill_after_s = self._rng.uniform(0, 1.2 * (self.last_commit.time - self.last_commit.start))
        try:
            async with asyncio.timeout(kill_after_s):
                await self._run_steps(transaction, partitions)
        except TimeoutError:
            reason = "the client was killed"
        except ClientError as error:
            reason = self.last_error = str(error)[:ERROR_MAX]
            if isinstance(error, NotSentError):
                transaction.status = "fail"
        finally:
            status, writes, reads = transaction.status, tuple(transaction.writes), transaction.reads
            operation = TransactionOp(self._recorder.now(), start, self.name, ending, status, writes, reads, reason)
            self._recorder.record(operation)
        if status == "ok" and ending == "commit":
            self.last_commit = operation
        if transaction.producer is not self._producer:
            return
        if ending in ("kill", "abandon") or status == "info":
            await self._kill_producer()
        elif status == "fail":
            await self._abort(transaction.producer)

    async def _abort(self, producer: TransactionalProducer) -> None:
        self._position = None
        try:
            await producer.end_transaction(commit=False)
        except ClientError as error:
            self.last_error = str(error)
            await self._kill_producer()

    async def _run_steps(self, transaction: _Transaction, partitions: Sequence[tuple[str, int]]) -> None:
        """Write before and after reading, because a transaction that reads first cannot be part of a cycle of reads."""
        split = self._rng.randint(1, len(partitions))
        await transaction.producer.begin_transaction()
        await self._write(transaction, partitions[:split])
        await self._read(transaction)
        if transaction.ending == "timeout":
            await self._wait_for_timeout()
        if transaction.ending != "zombie":
            await self._write_and_commit(transaction, partitions[split:])
            return
        self._producer = self._position = None
        try:
            await self._connected_producer()
            # The zombie continues while its successor has a transaction that it could end or write into.
            successor = self._transact(self._rng.choice(("commit", "abort")), partitions)
            zombie = self._write_and_commit(transaction, partitions[split:])
            await run_to_their_ends((successor, zombie))
        finally:
            await transaction.producer.kill()

    async def _wait_for_timeout(self) -> None:
        await asyncio.sleep(self._setup.workload.timeout_seconds * self._rng.uniform(0.9, 1.5))

    async def _read(self, transaction: _Transaction) -> None:
        assert self._position is not None
        if self._reader is None:
            return
        if records := self._reader.records_from(self._topics.stream, self._setup.partition, self._position):
            transaction.reads, self._position = tuple(value for _, value in records), records[-1][0] + 1
            await transaction.producer.send_offset(self._position)

    async def _write(self, transaction: _Transaction, partitions: Sequence[tuple[str, int]]) -> None:
        first, writes = len(transaction.writes), [self._topics.new_write(*partition) for partition in partitions]
        transaction.writes += writes
        for index, offset in enumerate(await transaction.producer.send_records(writes)):
            transaction.writes[first + index] = writes[index]._replace(offset=offset)
            if offset >= 0:
                self._topics.acknowledged[partitions[index]] = offset

    async def _write_and_commit(self, transaction: _Transaction, partitions: Sequence[tuple[str, int]]) -> None:
        await self._write(transaction, partitions)
        if transaction.ending not in ("abort", "abandon"):
            # Most errors prove no abort: the library may have repeated a request that had succeeded.
            transaction.status = "info"
            await transaction.producer.end_transaction(commit=True)
            transaction.status = "ok"
