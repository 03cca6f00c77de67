"""Checks that transactions are atomic, isolated from readers until they commit, and process each record once.

Kafka's transactions take no locks, so the writes of different producers interleave by design (Jepsen's analysis of
Redpanda 21.10.1). A cycle is therefore an anomaly only if each of its dependencies implies an order of commits: a
transaction has read another's record, or follows it in a partition and has the same transactional id.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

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

Dependency = tuple[TransactionOp, TransactionOp]
"""The first transaction must have committed before the second."""


def check_transactions(history: History) -> Iterator[Anomaly]:
    """Find all anomalies of transactions."""
    checker = _TransactionChecker(history)
    yield from checker.wrong_records()
    yield from checker.wrong_commits()
    yield from checker.cycles()
    for finished in history.of_type(TransactionsFinished)[-1:]:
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
    """Indexes a history. A transaction with an unknown result counts as committed if any of its records was read."""

    def __init__(self, history: History) -> None:
        self._history = history
        transactions = history.of_type(TransactionOp)
        self._writers = {write.value: transaction for transaction in transactions for write in transaction.writes}
        self._writes = {write.value: write for transaction in transactions for write in transaction.writes}
        self._received: dict[str, set[str]] = defaultdict(set)
        self._first_polls: dict[tuple[str, int, int, str], CommittedPollOp] = {}
        for poll in history.of_type(CommittedPollOp):
            for partition, offset, value in poll.records:
                self._first_polls.setdefault((poll.topic, partition, offset, value), poll)
                if write := self._writes.get(value):
                    self._received[poll.client].add(value)
                    if write.offset < 0:
                        self._writes[value] = write._replace(offset=offset)
        visible = {self._writers[value] for value in set[str]().union(*self._received.values())}
        self._committed = [
            transaction
            for transaction in transactions
            if transaction.status == "ok" or (transaction.status == "info" and transaction in visible)
        ]
        writes = [self._writes[write.value] for transaction in self._committed for write in transaction.writes]
        self._log = sorted((write for write in writes if write.offset >= 0), key=lambda write: write.offset)
        deletions = sorted(history.of_type(DeleteRecordsOp), key=lambda deletion: deletion.offset)
        self._log_starts = {(deletion.topic, deletion.partition): deletion.offset for deletion in deletions}

    def wrong_records(self) -> Iterator[Anomaly]:
        """Find records that no reader should have received."""
        values: dict[tuple[str, int, int], str] = {}
        for (topic, partition, offset, value), poll in self._first_polls.items():
            proof = replace(poll, records=((partition, offset, value),))
            read = f"{poll.client} read {value} at offset {offset} of {topic}-{partition}"
            write = self._writes.get(value)
            if write is None or write[:2] != (topic, partition):
                # The history of a test that was killed lacks the transactions that were open.
                if self._history.of_type(TransactionsFinished):
                    yield Anomaly("unexpected-read", poll.time, f"{read}, where it was never sent", (proof,))
                continue
            writer = self._writers[value]
            if writer.status == "fail":
                yield Anomaly("G1a", poll.time, f"{read}, but {writer} was not committed", (writer, proof))
            elif write.offset != offset:
                yield Anomaly("duplicate", poll.time, f"{read}, but it also has offset {write.offset}", (writer, proof))
            elif (first_value := values.setdefault((topic, partition, offset), value)) != value:
                yield Anomaly("inconsistent-offsets", poll.time, f"{read}, where {first_value} was read", (proof,))

    def wrong_commits(self) -> Iterator[Anomaly]:
        """Find transactions that should not have committed."""
        processed_by: dict[str, TransactionOp] = {}
        for transaction in self._committed:
            if transaction.ending == "zombie":
                text = f"{transaction} committed after a newer producer had got its transactional id"
                yield Anomaly("unfenced-zombie", transaction.time, text, (transaction,))
            for value in transaction.reads:
                if (first := processed_by.setdefault(value, transaction)) is not transaction:
                    text = f"{value} was processed by {first} and by {transaction}, and both committed"
                    yield Anomaly("processed-twice", transaction.time, text, (first, transaction))

    def unprocessed_records(self) -> Iterator[Anomaly]:
        """Find committed records that were not processed, although a later one of their partition was."""
        processed_by = {value: transaction for transaction in self._committed for value in transaction.reads}
        next_processed: dict[tuple[str, int], TransactionOp] = {}
        for write in reversed(self._log):
            if write.value in processed_by:
                next_processed[write[:2]] = processed_by[write.value]
            elif later := next_processed.get(write[:2]):
                text = f"no committed transaction processed {_describe(write)}, but {later} continued after it"
                yield Anomaly("unprocessed", later.time, text, (self._writers[write.value], later))

    def missing_records(self, reader: str, finished_at: float) -> Iterator[Anomaly]:
        """Find committed records that a reader lacks, unless compaction or DeleteRecords may have removed them."""
        received, stuck = self._received[reader], set[tuple[str, int]]()
        for last in self._committed[-1:]:
            for write in last.writes:
                if write.value not in received:
                    stuck.add(write[:2])
                    text = f"{reader} did not reach {_describe(write)} in {finished_at - last.time:.0f} s"
                    is_delayed = host_delayed_wait(self._history, finished_at)
                    yield Anomaly("hanging-transaction", finished_at, text, (last,), is_delayed)
        latest = {(*write[:2], write.key): write.offset for write in self._log if write.key and write.value in received}

        def is_missing(write: TransactionWrite) -> bool:
            kept_from = max(self._log_starts.get(write[:2], -1), latest.get((*write[:2], write.key), -1))
            return write.value not in received and write[:2] not in stuck and write.offset >= kept_from

        for transaction in self._committed:
            if missing := next(filter(is_missing, (self._writes[write.value] for write in transaction.writes)), None):
                text = f"{reader} never received {_describe(missing)}"
                if sibling := next((write.value for write in transaction.writes if write.value in received), None):
                    text += f", but it received {sibling} of the same transaction"
                    yield Anomaly("torn-transaction", transaction.time, text, (transaction,))
                else:
                    yield Anomaly("lost-write", transaction.time, f"{text}, which was committed", (transaction,))

    def cycles(self) -> Iterator[Anomaly]:
        """Find one cycle of writes (G0), and one with a read (G1c)."""
        writers: dict[tuple[str, str, int], list[TransactionOp]] = defaultdict(list)
        for write in self._log:
            writer = self._writers[write.value]
            if self._history.client(writer.client).ordered:
                writers[writer.client, write.topic, write.partition].append(writer)
        write_write = [pair for order in writers.values() for pair in pairwise(order) if pair[0] is not pair[1]]
        write_read = [
            (self._writers[value], transaction)
            for transaction in self._committed
            for value in transaction.reads
            if value in self._writers
        ]
        write_cycle = _find_cycle(write_write)
        read_cycle = _find_cycle(write_read if write_cycle else write_read + write_write)
        for name, cycle in (("G0", write_cycle), ("G1c", read_cycle)):
            if cycle:
                text = f"{cycle[0]} must have committed before itself, by a cycle of length {len(cycle)}"
                yield Anomaly(name, cycle[0].time, text, cycle)


def _find_cycle(dependencies: Iterable[Dependency]) -> tuple[TransactionOp, ...]:
    graph: TopologicalSorter[TransactionOp] = TopologicalSorter()
    for earlier, later in dependencies:
        graph.add(later, earlier)
    try:
        graph.prepare()
    except CycleError as error:
        return tuple(error.args[1][:-1])
    return ()


def _describe(write: TransactionWrite) -> str:
    return f"{write.value} at offset {write.offset} of {write.topic}-{write.partition}"
