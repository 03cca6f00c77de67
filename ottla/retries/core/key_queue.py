"""The unfinished records of one key, in the order in which they are handled."""

from enum import Enum
from itertools import islice

import msgspec

from ottla.retries.core.attempts import NOT_YET, UNTRIED, Attempts
from ottla.retries.core.redrive import RedrivenRecord
from ottla.retries.core.retry_log_records import FROM_SOURCE
from ottla.retries.core.retry_log_state import RecordLocation


class RecordStage(Enum):
    """Where a record is."""

    HERE = 0
    LEAVING = 1
    """The record is being copied to the retry log."""
    IN_RETRY_LOG = 2


HERE, LEAVING, IN_RETRY_LOG = RecordStage
# In Python 3.11, `RecordStage.HERE` takes nine times as long as a global variable, and each record needs it ten times.


class AfterDeadLetter(Enum):
    """How a dead letter affects later records of its key, if it does."""

    CLOSED = 1
    """Later records also go to the dead letters."""
    OPENING = 2
    """The dead letters are being redriven, and the key waits until all of them are known."""


class PendingRecord(msgspec.Struct, eq=False):
    """A record that is not finished."""

    offset: int
    queue: "KeyQueue"
    stage: RecordStage = HERE
    place: RecordLocation | None = None
    dead_letter: int = FROM_SOURCE
    tries: Attempts = UNTRIED
    stored: Attempts | None = None
    """The attempts in the retry log while the handler runs, if any were written."""
    began_ms: int = 0
    successes_before: int = 0
    """`HandlerHealth.successes` at the first failure, if that was in this process."""
    successes_at_call: int = 0
    """`HandlerHealth.successes` when the latest call began."""
    runs: bool = False
    """It has a slot, or waits for its acknowledgment."""
    called: bool = False
    """Its handler was called."""
    unacknowledged: bool = False
    """The handler has returned and settles the record later, so it occupies no slot."""
    alone: bool = False
    leaves: bool = False
    """The record that resolves it is being written."""
    given_up: bool = False
    unwanted: bool = False
    """A user has given it up while it was running."""
    again: RedrivenRecord | None = None
    """The dead letter to redrive once the record has left."""

    @property
    def moves(self) -> bool:
        """Whether the record runs or is being written."""
        return self.runs or self.leaves or self.stage is LEAVING


class KeyQueue(msgspec.Struct, eq=False):
    """The unfinished records of one key."""

    name: bytes | int
    """The key, or the offset of a record without one."""
    items: list[PendingRecord] = []
    """Most keys have one record. For these, a list takes a fraction of the time and memory of a deque."""
    in_retry_log: bool = False
    """Whether new records go to the retry log, too."""
    follows: AfterDeadLetter | None = None
    read_to: int = NOT_YET
    """The offset up to which the redriven dead letters were read."""

    @property
    def key(self) -> bytes | None:
        """The key, or None for a record without one."""
        return self.name if isinstance(self.name, bytes) else None

    @property
    def has_earlier_record_here(self) -> bool:
        """Whether a record before the last one is only in memory. The last one must not reach the retry log first."""
        for item in islice(reversed(self.items), 1, None):
            # A redriven record is in the retry log even if earlier ones are not.
            if item.stage is HERE or item.dead_letter == FROM_SOURCE:
                return item.stage is HERE
        return False

    def insert(self, item: PendingRecord) -> None:
        """Insert a record by its offset, but after records that run or are being written."""
        items = self.items
        index = 0
        while index < len(items) and (items[index].runs or items[index].leaves or items[index].offset < item.offset):
            index += 1
        items.insert(index, item)
