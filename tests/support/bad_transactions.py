"""Histories that the transaction checkers must reject."""

from ottla.chaos.history import (
    CommittedPollOp,
    DeleteRecordsOp,
    HistoryEvent,
    OpStatus,
    TransactionOp,
    TransactionsFinished,
    TransactionWrite,
)
from ottla.chaos.scenario import Ending
from tests.ottla.chaos.histories import GOOD


def wrote(
    records: str, status: OpStatus = "ok", *, reads: str = "", client: str = "p", ending: Ending = "commit"
) -> TransactionOp:
    writes = [TransactionWrite(text[0], 0, text[2], "k" * (text[0] == "c"), int(text[1])) for text in records.split()]
    return TransactionOp(2, 1, client, ending, status, tuple(writes), tuple(reads))


def history(received: str, *events: HistoryEvent, last: str = "s9y t9z") -> list[HistoryEvent]:
    """Complete a history. last: what the reader has received of the last transaction."""
    polls = [CommittedPollOp(3, "r", text[0], ((0, int(text[1]), text[2]),)) for text in f"{received} {last}".split()]
    return [*GOOD, *events, wrote("s9y t9z", client="last"), *polls, TransactionsFinished(9, ("r",))]


INPUT = wrote("s0a s1b", client="source")
DELETED = DeleteRecordsOp(2, "t", 0, 1)
BAD_TRANSACTIONS = {
    "an aborted record is read": ("G1a", history("s0a", wrote("s0a t0b", "fail"))),
    "half of a commit": ("torn-transaction", history("s0a", wrote("s0a t0b"))),
    "half of an uncertain commit": ("torn-transaction", history("s0a", wrote("s0a t0b", "info"))),
    "an aborted value replaces a key": ("torn-transaction", history("s0a", wrote("s0a c0b"), wrote("c1c", "fail"))),
    "compaction keeps the older value": ("torn-transaction", history("c0a", wrote("c0a c1b"))),
    "too much is deleted": ("torn-transaction", history("s0a", wrote("s0a t1b"), DELETED)),
    "nothing of a commit": ("lost-write", history("", wrote("s0a t0b"))),
    "only an earlier reader has it": (
        "lost-write",
        history("", wrote("s0a", "info"), CommittedPollOp(2, "early", "s", ((0, 0, "a"),))),
    ),
    "a record is appended twice": ("duplicate", history("s0a s1a", wrote("s0a"))),
    "two records at one offset": ("inconsistent-offsets", history("s0a s0b", wrote("s0a"), wrote("s0b"))),
    "a record of nobody": ("unexpected-read", history("s0?")),
    "records commit without offsets": (
        "processed-twice",
        history("s0a s1b t0c t1d", INPUT, wrote("t0c", "info", reads="a"), wrote("t1d", reads="ab")),
    ),
    "offsets commit without records": (
        "unprocessed",
        history("s0a s1b t1d", INPUT, wrote("t0c", "info", reads="a"), wrote("t1d", reads="b")),
    ),
    "a zombie commits": ("unfenced-zombie", history("s0a", wrote("s0a", "info", ending="zombie"))),
    "one id has two orders": ("G0", history("s0a s1c t0d t1b", wrote("s0a t1b"), wrote("s1c t0d"))),
    "one id interleaves": ("G0", history("s0a s1c s2b", wrote("s0a s2b"), wrote("s1c"))),
    "two read each other": ("G1c", history("s0a t0b", wrote("s0a", reads="b"), wrote("t0b", reads="a", client="q"))),
    "one reads itself": ("G1c", history("s0a", wrote("s0a", reads="a"))),
    "one reads its successor": ("G1c", history("s0a s1b t0c", wrote("s0a", reads="c"), wrote("s1b t0c"))),
    "a partition is stuck": ("hanging-transaction", history("s0a", wrote("s0a t0b"), last="s9y")),
}
