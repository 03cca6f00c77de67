"""The unfinished records of one key, in the order in which they are handled."""

from enum import Enum
from itertools import islice

import msgspec

from ottla.retries.core.attempts import NOT_YET, UNTRIED, Attempts
from ottla.retries.core.redrive import RedrivenRecord
from ottla.retries.core.retry_log_records import FROM_SOURCE
from ottla.retries.core.retry_log_state import RecordLocation


class RecordStage(Enum):
    """Where the engine would find a record again after a crash. A record only moves forward through these stages."""

    IN_MEMORY = 0
    """Only in the source topic, so the group must not commit an offset beyond it."""
    COPYING = 1
    """The same, but its copy is being written to the retry log. No call begins meanwhile, but one may run or end."""
    IN_RETRY_LOG = 2
    """At `place`, in the retry log or, after a redrive, in the dead-letter topic. The group may commit beyond it."""


class RecordState(Enum):
    """What is being done with a record.

        WAITING -> STARTING -> RUNNING [-> UNACKNOWLEDGED] -> WAITING

    When a call ends, the record is WAITING, and the engine at once decides what follows. After a success, it removes
    the record, through RESOLVING if it has a copy in the retry log or its call was logged. A dead letter takes this
    path, on which most skip GIVEN_UP:

        WAITING [-> GIVEN_UP] -> RESOLVING -> removed, or with `AfterExhaustion.BLOCK` WAITING again
    """

    WAITING = 0
    """For `tries.due_ms`, for a free slot, or for the earlier records of its key. A blocked one waits for a user."""
    STARTING = 1
    """It has a slot. If the attempt must survive a crash, the call waits here until the retry log has the attempt."""
    RUNNING = 2
    """It has a slot, and its handler was called. On a node, that means that it is in flight to a client."""
    UNACKNOWLEDGED = 3
    """An app's handler has returned, and will ack or nack later. The slot is free, but the key still waits."""
    GIVEN_UP = 4
    """It will become a dead letter, but must be copied to the retry log first: see `RecordMoves.give_up`."""
    RESOLVING = 5
    """Its dead letter is being written, or the entry of the retry log that says how it has ended."""


IN_MEMORY, COPYING, IN_RETRY_LOG = RecordStage
WAITING, STARTING, RUNNING, UNACKNOWLEDGED, GIVEN_UP, RESOLVING = RecordState


class AfterDeadLetter(Enum):
    """How a dead letter affects later records of its key, if it does."""

    CLOSED = 1
    """Later records also go to the dead letters."""
    OPENING = 2
    """The dead letters are being redriven, and the key waits until all of them are known."""


class PendingRecord(msgspec.Struct, eq=False):
    """A record that is not finished. `state` says what is being done with it, and `stage` where it is stored."""

    offset: int
    """In the source topic. It identifies the record in every stage."""
    queue: KeyQueue
    state: RecordState = WAITING
    stage: RecordStage = IN_MEMORY
    place: RecordLocation | None = None
    """IN_RETRY_LOG: where its copy is. None in the other stages."""
    dead_letter: int = FROM_SOURCE
    """After a redrive, the number of its dead letter. It tells the new attempts in the retry log from the old ones."""
    tries: Attempts = UNTRIED
    """The calls that have ended, in every state. While the record is WAITING, it also says when the next one is due."""
    logged_tries: Attempts | None = None
    """From STARTING until the call's result is logged: what the retry log has, and what the next owner counts if this
    process crashes. None if this attempt was not logged.
    """
    began_ms: int = 0
    """From STARTING until the call ends: when it got its slot."""
    successes_before: int = 0
    """`HandlerHealth.successes` at its first failure, if that was in this process."""
    successes_at_call: int = 0
    """`HandlerHealth.successes` when it last became RUNNING."""
    blocks_other_calls: bool = False
    """From when the scheduler chooses it until its slot is free: no other call may begin in this process, because this
    record may have crashed earlier ones.
    """
    unwanted: bool = False
    """A user has run `ottla retries give-up`. A record that was busy then becomes a dead letter if its call fails."""
    pending_redrive: RedrivenRecord | None = None
    """A redrive that arrived while the record was busy. It is applied when the record is stored or removed."""

    @property
    def is_running(self) -> bool:
        """Whether a call has begun and not ended."""
        return self.state in (STARTING, RUNNING, UNACKNOWLEDGED)

    @property
    def is_retry(self) -> bool:
        """Whether it has been called before. A record can also be in the retry log only because of its key."""
        return self.tries.calls > 0 or self.dead_letter != FROM_SOURCE

    @property
    def is_busy(self) -> bool:
        """Whether its call, its copy or its resolution is in progress, so that nothing else may be done with it."""
        return (self.state is not WAITING and self.state is not GIVEN_UP) or self.stage is COPYING


class KeyQueue(msgspec.Struct, eq=False):
    """The unfinished records of one key."""

    name: bytes | int
    """The key, or the offset of a record without one."""
    records: list[PendingRecord] = []
    """Most keys have one record. For these, a list takes a fraction of the time and memory of a deque."""
    uses_retry_log: bool = False
    """Whether the key's records belong in the retry log, including new ones. It is set before they are copied."""
    after_dead_letter: AfterDeadLetter | None = None
    read_to: int = NOT_YET
    """The offset up to which the redriven dead letters were read."""

    @property
    def key(self) -> bytes | None:
        """The key, or None for a record without one."""
        return self.name if isinstance(self.name, bytes) else None

    @property
    def has_earlier_record_in_memory(self) -> bool:
        """Whether a record before the last one is only in memory. The last one must not reach the retry log first."""
        for record in islice(reversed(self.records), 1, None):
            # A redriven record is in the retry log even if earlier ones are not.
            if record.stage is IN_MEMORY or record.dead_letter == FROM_SOURCE:
                return record.stage is IN_MEMORY
        return False

    def insert(self, record: PendingRecord) -> None:
        """Insert a record by its offset, but after records that run or are RESOLVING."""
        records = self.records
        index = 0
        while index < len(records) and (
            records[index].state not in (WAITING, GIVEN_UP) or records[index].offset < record.offset
        ):
            index += 1
        records.insert(index, record)
