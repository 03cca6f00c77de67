"""Interprets the exceptions of user code: handlers, dependencies, middleware, filters, encoders and decoders."""

import asyncio
from collections.abc import Iterator

from ottla.app.handlers.cancellation import must_end
from ottla.app.handlers.errors import DeadLetter, Drop, RetryLater
from ottla.app.handlers.user_trace import user_trace
from ottla.client.errors import ClaimCheckError, NoValueStoreError
from ottla.common.clock import IS_SIMULATED
from ottla.payloads.errors import PayloadError
from ottla.retries.core.dead_letter_records import MESSAGE_MAX, TRACE_MAX, FailureReason
from ottla.retries.core.policy import Failure, Retry


def is_shutdown(error: BaseException) -> bool:
    """Return whether the exception ends this task or the program. All others are failed attempts, also SystemExit.

    Call it in the task in which the exception was caught.
    """
    match error:
        case KeyboardInterrupt():
            return True
        case asyncio.CancelledError():
            return must_end()
        case GeneratorExit():
            return _is_closed()
    return False


def drops(error: BaseException) -> bool:
    """Return whether the exception discards the record."""
    return all(isinstance(leaf, Drop) for leaf in _leaves(error))


def failure(error: BaseException, retry: Retry) -> Failure:
    """Return whether and when the record is retried. `asyncio.TaskGroup` wraps exceptions in a group: if one of them is
    not retryable, the record is not, and the longest requested delay counts.
    """
    leaves = list(_leaves(error))
    if any(isinstance(leaf, (DeadLetter, NoValueStoreError, *retry.non_retryable)) for leaf in leaves):
        return Failure(non_retryable=True)
    if any(isinstance(leaf, PayloadError | ClaimCheckError) and not leaf.retriable for leaf in leaves):
        return Failure(undecodable=True)
    delays_ms = [leaf.after_ms for leaf in leaves if isinstance(leaf, RetryLater) and leaf.after_ms is not None]
    store_outage = all(isinstance(leaf, ClaimCheckError) for leaf in leaves)
    return Failure(after_ms=max(delays_ms, default=None), store_outage=store_outage)


def batch_failure(error: BaseException, retry: Retry) -> Failure:
    """Return when a record is retried alone, after an exception that any record of its batch may have caused."""
    single = failure(error, retry)
    # These exceptions are about a record, so a delay does not help, and they are no sign of an outage.
    is_final = single.non_retryable or drops(error)
    return Failure(after_ms=0 if is_final else single.after_ms, in_batch=True, store_outage=single.store_outage)


def reason(error: BaseException, *, non_retryable: bool) -> FailureReason:
    """Describe any exception for the log and the dead letter, with limited length and only text that can be encoded."""
    leaves = list(_leaves(error))
    if len(leaves) == 1:
        name, message = _name(leaves[0]), _message(leaves[0])
    else:
        parts = (f"{_name(leaf)}: {_message(leaf)}"[:MESSAGE_MAX] for leaf in leaves[:10])
        name, message = _name(error), f"{len(leaves)} exceptions: {'; '.join(parts)}"
    # A traceback has the paths of this machine, which would change the course of a simulation.
    trace = "" if IS_SIMULATED.get() else _printable(user_trace(error))[-TRACE_MAX:]
    return FailureReason(name[:MESSAGE_MAX], message[:MESSAGE_MAX], trace, non_retryable=non_retryable)


def _leaves(error: BaseException) -> Iterator[BaseException]:
    """Return the exceptions of a group, and of groups in it, in their order; or the exception itself."""
    pending = [error]
    while pending:
        current = pending.pop()
        if isinstance(current, BaseExceptionGroup):
            pending.extend(reversed(current.exceptions))
        else:
            yield current


def _name(error: BaseException) -> str:
    kind = type(error)
    return _printable(kind.__qualname__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__qualname__}")


def _message(error: BaseException) -> str:
    try:
        text = str(error)
    except BaseException as failed:  # noqa: BLE001 - `__str__` is user code
        return f"its __str__ raised {type(failed).__name__}"
    if not text and isinstance(error, asyncio.CancelledError):
        return "the handler, or something that it waited for, was cancelled"
    return _printable(text)


def _printable(text: str) -> str:
    """Escape what UTF-8 or a database cannot store: half of a surrogate pair, and the NUL character."""
    return text.encode(errors="backslashreplace").decode().replace("\0", "\\x00")


def _is_closed() -> bool:
    """Return whether this coroutine is being closed because its event loop is closed, and not run by a task."""
    try:
        return asyncio.current_task() is None
    except RuntimeError:
        return True
