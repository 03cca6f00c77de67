"""Checks that transactions are atomic, isolated from readers until they commit, and process each record once.

Kafka's transactions take no locks, so the writes of different producers interleave by design (Jepsen's analysis of
Redpanda 21.10.1). A cycle is therefore an anomaly only if each of its dependencies implies an order of commits: a
transaction has read another's record, or follows it in a partition and has the same transactional id.

Three anomalies have Adya's names. G0 is a cycle of writes, G1c is a cycle that includes a read, and G1a is a read of an
aborted record. Every record has a unique value, so the value identifies it.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.host import host_delayed_wait
from ottla.chaos.history import (
    CommittedPollOp,
    DeleteRecordsOp,
    History,
    TransactionOp,
    TransactionsFinished,
    TransactionWrite,
)
from ottla.client.records import TopicPartition

Dependency = tuple[TransactionOp, TransactionOp]
"""The first transaction must have committed before the second."""


class _Read(NamedTuple):
    """A record as a reader has received it."""

    topic: str
    partition: int
    offset: int
    value: str


def check_transactions(history: History) -> Iterator[Anomaly]:
    """Find all anomalies of transactions."""
    checker = _TransactionChecker(history)
    yield from checker.wrong_records()
    yield from checker.wrong_commits()
    yield from checker.cycles()
    # Only a test that ran to its end has given the processors and the readers time to catch up.
    if finishes := history.of_type(TransactionsFinished):
        finished = finishes[-1]
        yield from checker.unprocessed_records()
        for reader in finished.readers:
            yield from checker.missing_records(reader, finished.time)


def exercised_transaction_checks(history: History) -> set[str]:
    """Return the names of the anomalies that the transactions of a history could have shown."""
    transactions = history.of_type(TransactionOp)
    if not transactions or not history.of_type(TransactionsFinished):
        return set()
    names = {"lost-write", "duplicate", "torn-transaction", "hanging-transaction", "G0"}
    for transaction in transactions:
        if transaction.status == "fail":
            names.add("G1a")
        if transaction.status == "ok" and transaction.reads:
            names |= {"processed-twice", "unprocessed", "G1c"}
        if transaction.ending == "zombie":
            names.add("unfenced-zombie")
    return names


class _TransactionChecker:
    """Indexes the transactions and polls of a history. Each public method finds some kinds of anomalies."""

    def __init__(self, history: History) -> None:
        self._history = history
        transactions = history.of_type(TransactionOp)
        self._writers = {write.value: transaction for transaction in transactions for write in transaction.writes}
        """The transaction that has written each value."""
        self._writes = {write.value: write for transaction in transactions for write in transaction.writes}
        """The write of each value. If its producer has not learned the offset, it has that of the first read."""
        self._received: dict[str, set[str]] = defaultdict(set)
        """The values of these writes that each reader has received."""
        self._first_polls: dict[_Read, CommittedPollOp] = {}
        """Everything that was read, with the first poll that has returned it."""
        for poll in history.of_type(CommittedPollOp):
            self._index_poll(poll)
        self._committed = self._committed_among(transactions)
        """The committed transactions, in the order of the history."""
        writes = [write for transaction in self._committed for write in self._writes_of(transaction)]
        self._log = sorted((write for write in writes if write.offset >= 0), key=lambda write: write.offset)
        """The committed writes whose offsets are known. Those of each partition are in the order of its log."""
        self._log_starts: dict[TopicPartition, int] = {}
        """The offset below which DeleteRecords may have removed the records of a partition."""
        for deletion in history.of_type(DeleteRecordsOp):
            partition = _partition_of(deletion)
            self._log_starts[partition] = max(deletion.offset, self._log_starts.get(partition, -1))

    def _index_poll(self, poll: CommittedPollOp) -> None:
        for partition, offset, value in poll.records:
            self._first_polls.setdefault(_Read(poll.topic, partition, offset, value), poll)
            if write := self._writes.get(value):
                self._received[poll.client].add(value)
                if write.offset < 0:
                    self._writes[value] = write._replace(offset=offset)

    def _committed_among(self, transactions: Iterable[TransactionOp]) -> list[TransactionOp]:
        """A transaction with an unknown result ("info") counts as committed if any of its records was read."""
        visible = {self._writers[value] for values in self._received.values() for value in values}
        return [
            transaction
            for transaction in transactions
            if transaction.status == "ok" or (transaction.status == "info" and transaction in visible)
        ]

    def _writes_of(self, transaction: TransactionOp) -> list[TransactionWrite]:
        """Return a transaction's writes, including the offsets that only readers have learned."""
        return [self._writes[write.value] for write in transaction.writes]

    def wrong_records(self) -> Iterator[Anomaly]:
        """Find records that no reader should have received."""
        first_values: dict[tuple[TopicPartition, int], str] = {}
        for read, poll in self._first_polls.items():
            proof = replace(poll, records=((read.partition, read.offset, read.value),))
            text = f"{poll.client} read {_describe(read)}"
            write = self._writes.get(read.value)
            if write is None or _partition_of(write) != _partition_of(read):
                # The history of a test that was killed lacks the transactions that were open.
                if self._history.of_type(TransactionsFinished):
                    yield Anomaly("unexpected-read", poll.time, f"{text}, where it was never sent", (proof,))
                continue
            writer = self._writers[read.value]
            if writer.status == "fail":
                yield Anomaly("G1a", poll.time, f"{text}, but {writer} was not committed", (writer, proof))
            elif write.offset != read.offset:
                yield Anomaly("duplicate", poll.time, f"{text}, but it also has offset {write.offset}", (writer, proof))
            else:
                first_value = first_values.setdefault((_partition_of(read), read.offset), read.value)
                if first_value != read.value:
                    yield Anomaly("inconsistent-offsets", poll.time, f"{text}, where {first_value} was read", (proof,))

    def wrong_commits(self) -> Iterator[Anomaly]:
        """Find transactions that should not have committed."""
        processed_by: dict[str, TransactionOp] = {}
        for transaction in self._committed:
            if transaction.ending == "zombie":
                text = f"{transaction} committed after a newer producer had got its transactional id"
                yield Anomaly("unfenced-zombie", transaction.time, text, (transaction,))
            for value in transaction.reads:
                first = processed_by.setdefault(value, transaction)
                if first is not transaction:
                    text = f"{value} was processed by {first} and by {transaction}, and both committed"
                    yield Anomaly("processed-twice", transaction.time, text, (first, transaction))

    def unprocessed_records(self) -> Iterator[Anomaly]:
        """Find committed records that were not processed, although a later one of their partition was."""
        processed_by = {value: transaction for transaction in self._committed for value in transaction.reads}
        # Going backwards, this has the transaction that has processed the nearest later record of each partition.
        next_processed: dict[TopicPartition, TransactionOp] = {}
        for write in reversed(self._log):
            partition = _partition_of(write)
            if write.value in processed_by:
                next_processed[partition] = processed_by[write.value]
            elif later := next_processed.get(partition):
                text = f"no committed transaction processed {_describe(write)}, but {later} continued after it"
                yield Anomaly("unprocessed", later.time, text, (self._writers[write.value], later))

    def missing_records(self, reader: str, finished_at: float) -> Iterator[Anomaly]:
        """Find committed records that a reader lacks.

        The test's last transaction writes to every partition. If a reader lacks its record, the reader is stuck behind
        a transaction that is still open, and what else it lacks in that partition need not be lost.
        """
        if not self._committed:
            return
        last = self._committed[-1]
        stuck: set[TopicPartition] = set()
        for write in last.writes:
            if write.value not in self._received[reader]:
                stuck.add(_partition_of(write))
                text = f"{reader} did not reach {_describe(write)} in {finished_at - last.time:.0f} s"
                is_delayed = host_delayed_wait(self._history, finished_at)
                yield Anomaly("hanging-transaction", finished_at, text, (last,), is_delayed)
        yield from self._lost_records(reader, stuck)

    def _lost_records(self, reader: str, stuck: set[TopicPartition]) -> Iterator[Anomaly]:
        """Find records that a reader has passed over, unless compaction or DeleteRecords may have removed them."""
        received = self._received[reader]
        latest_of_key = {
            (_partition_of(write), write.key): write.offset
            for write in self._log
            if write.key and write.value in received
        }

        def is_lost(write: TransactionWrite) -> bool:
            partition = _partition_of(write)
            if write.value in received or partition in stuck:
                return False
            may_be_deleted = write.offset < self._log_starts.get(partition, -1)
            may_be_compacted = write.offset < latest_of_key.get((partition, write.key), -1)
            return not may_be_deleted and not may_be_compacted

        for transaction in self._committed:
            lost = [write for write in self._writes_of(transaction) if is_lost(write)]
            if not lost:
                continue
            text = f"{reader} never received {_describe(lost[0])}"
            arrived = [write.value for write in transaction.writes if write.value in received]
            if arrived:
                text += f", but it received {arrived[0]} of the same transaction"
                yield Anomaly("torn-transaction", transaction.time, text, (transaction,))
            else:
                yield Anomaly("lost-write", transaction.time, f"{text}, which was committed", (transaction,))

    def cycles(self) -> Iterator[Anomaly]:
        """Find one cycle of writes (G0), and one with a read (G1c)."""
        write_write, write_read = self._write_dependencies(), self._read_dependencies()
        write_cycle = _find_cycle(write_write)
        # If the writes alone have a cycle, leave them out, or the same cycle could be reported as G1c, too.
        read_cycle = _find_cycle(write_read if write_cycle else write_read + write_write)
        for name, cycle in (("G0", write_cycle), ("G1c", read_cycle)):
            if cycle:
                text = f"{cycle[0]} must have committed before itself, by a cycle of length {len(cycle)}"
                yield Anomaly(name, cycle[0].time, text, cycle)

    def _write_dependencies(self) -> list[Dependency]:
        """The transactions of one transactional id commit in the order of their records in a partition."""
        orders: dict[tuple[str, TopicPartition], list[TransactionOp]] = defaultdict(list)
        for write in self._log:
            writer = self._writers[write.value]
            has_one_transactional_id = self._history.client(writer.client).ordered
            if has_one_transactional_id:
                orders[writer.client, _partition_of(write)].append(writer)
        return [
            (earlier, later) for order in orders.values() for earlier, later in pairwise(order) if earlier is not later
        ]

    def _read_dependencies(self) -> list[Dependency]:
        """A transaction commits after those whose records it has read."""
        return [
            (self._writers[value], transaction)
            for transaction in self._committed
            for value in transaction.reads
            if value in self._writers
        ]


def _find_cycle(dependencies: Iterable[Dependency]) -> tuple[TransactionOp, ...]:
    graph: TopologicalSorter[TransactionOp] = TopologicalSorter()
    for earlier, later in dependencies:
        graph.add(later, earlier)
    try:
        graph.prepare()
    except CycleError as error:
        _, cycle = error.args
        return tuple(cycle[:-1])  # Its last element repeats the first.
    return ()


def _partition_of(subject: TransactionWrite | _Read | DeleteRecordsOp) -> TopicPartition:
    return TopicPartition(subject.topic, subject.partition)


def _describe(record: TransactionWrite | _Read) -> str:
    return f"{record.value} at offset {record.offset} of {record.topic}-{record.partition}"
