"""The result of a request to a state machine: records to store, and answers to send afterwards. Pure.

Each answer belongs to a `PendingReply`, which the shard created for the request. The answers of a step are sent once
its records are committed in this leader epoch. If they are not, every pending reply of the step fails with the cause
(KAFKA-20634: another epoch's high watermark completes no request).
"""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, Self

import msgspec

from ottla.errors import OttlaError
from ottla.records.transactions import ProducerIdAndEpoch


class PendingReply[AnswerT](int):
    """Identifies one waiting request and carries the type of its answer."""

    __slots__ = ()


class CoordinatorReply(NamedTuple):
    """An answer to one request: a response or an error."""

    pending_reply: PendingReply[Any]
    response: Any


class CoordinatorStep[RecordT](msgspec.Struct):
    """The decision of a state machine: records to store, answers to send, and follow-up steps."""

    records: list[RecordT] = msgspec.field(default_factory=list)
    answers: list[CoordinatorReply] = msgspec.field(default_factory=list)
    on_commit: Callable[[], Self] | None = None
    """Changes the state once the records are committed."""
    on_failure: Callable[[OttlaError], Self] | None = None
    """Changes the state when the records cannot be committed."""
    producer: ProducerIdAndEpoch | None = None
    """The records belong to this producer's transaction (`JoinsTransactions`)."""

    def answer[AnswerT](self, pending_reply: PendingReply[AnswerT], response: AnswerT | OttlaError) -> Self:
        """Add an answer."""
        self.answers.append(CoordinatorReply(pending_reply, response))
        return self

    def extend(self, other: Self) -> None:
        """Merge a step without records into this one."""
        assert not other.records, "steps with records cannot be merged"
        self.answers += other.answers

    def after(self, first: Self) -> Self:
        """Send the answers of another step, which has no records, before this one's."""
        self.answers[:0] = first.answers
        return self

    def add_on_failure(self, on_failure: Callable[[OttlaError], Self]) -> None:
        """Add another step, with answers but no records, for the case that the records cannot be committed."""
        before = self.on_failure
        assert before is not None
        self.on_failure = partial(_run_both, before, on_failure)


def _run_both[StepT: CoordinatorStep[Any]](
    first: Callable[[OttlaError], StepT], second: Callable[[OttlaError], StepT], cause: OttlaError
) -> StepT:
    step = first(cause)
    step.extend(second(cause))
    return step
