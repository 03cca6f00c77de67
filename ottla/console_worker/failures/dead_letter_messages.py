"""The requests and responses about dead letters."""

from typing import Annotated

from msgspec import Meta, Struct

from ottla.console_worker.administration.requests import Int64, NamedGroup
from ottla.console_worker.failures.failure_logs import FailureFilter, NamedCount
from ottla.console_worker.failures.log_summaries import LogCoverage
from ottla.console_worker.messages.record_viewer import PayloadView, RecordView
from ottla.retries.core.dead_letter_index import DeadLetterStatus

NUMBERS_MAX = 10_000


class DeadLetterQuery(FailureFilter, frozen=True):
    """Selects a page of a group's dead letters. start: the lowest number."""

    status: DeadLetterStatus = DeadLetterStatus.WAITING
    start: Int64 = 0


class DeadLetterSelection(FailureFilter, frozen=True):
    """Selects the waiting dead letters that match all given fields. up_to: the highest number."""

    numbers: Annotated[list[Int64], Meta(max_length=NUMBERS_MAX)] | None = None
    up_to: Int64 | None = None


class NumberedDeadLetter(NamedGroup, frozen=True):
    """A request about one dead letter. number: its offset in the dead-letter topic."""

    number: Int64


class DeadLetterEdit(NumberedDeadLetter, frozen=True):
    """The value that the handler gets when the dead letter is redriven."""

    value: str


class DeadLetterGroup(Struct, frozen=True):
    """The waiting dead letters of one group. oldest_ms, newest_ms: when they were given up."""

    group: str
    waiting: int
    oldest_ms: int
    newest_ms: int
    exceptions: list[NamedCount]


class DeadLetterOverview(Struct, frozen=True):
    """The groups that have waiting dead letters."""

    groups: list[DeadLetterGroup]
    coverage: LogCoverage


class DeadLetterRow(Struct, frozen=True):
    """A dead letter without its value. topic, partition, offset: where the group has read the record."""

    number: int
    status: DeadLetterStatus
    topic: str
    partition: int
    offset: int
    key: PayloadView
    exception: str
    message: str
    attempts: int
    given_up_ms: int
    is_edited: bool


class DeadLetterList(Struct, frozen=True):
    """A page of dead letters, in the order in which they were given up.

    matching, last_number, exceptions and topics cover all pages. next_start: the start of the next page, if any.
    log_topic: the name of the group's dead-letter topic. retry_logs: those that a decision writes to.
    """

    rows: list[DeadLetterRow]
    matching: int
    last_number: int | None
    next_start: int | None
    exceptions: list[NamedCount]
    topics: list[NamedCount]
    log_topic: str
    retry_logs: list[str]
    coverage: LogCoverage


class DeadLetterDetail(Struct, frozen=True):
    """A dead letter with its present value. earlier_of_key: how many older ones of its key wait, too.

    log_topic, retry_log: the topics that a decision writes to.
    """

    row: DeadLetterRow
    record: RecordView
    traceback: str
    is_editable: bool
    earlier_of_key: int
    log_topic: str
    retry_log: str


class DecisionProgress(Struct, frozen=True):
    """How many of the selected dead letters this request has redriven or discarded so far."""

    done: int
    total: int
