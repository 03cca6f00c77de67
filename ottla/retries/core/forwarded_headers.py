"""Headers that are true of one message only, and must not pass to a record that a program sends in response to it.

Programs forward all headers of their input, for example for a trace. With a forwarded outbox id, an inbox would take
several records for one message. With the expiry of a request, which only says how long its caller waits, handlers would
skip a record that nobody meant to expire. An expiry that a program has set is its own decision, and stays.
"""

from collections.abc import Sequence

from ottla.records.record import Header
from ottla.retries.core.expiry import EXPIRES_AT
from ottla.retries.core.message_id import OUTBOX_ID

REQUEST_EXPIRY = "ottla-request-expiry"
"""Repeats the value of a request's EXPIRES_AT, which tells it from one that a program adds or puts in its place."""
_NOT_FORWARDED = frozenset((OUTBOX_ID, REQUEST_EXPIRY))


def without_forwarded(headers: Sequence[Header]) -> Sequence[Header]:
    """Return the headers for a new record."""
    for name, _ in headers:
        if name in _NOT_FORWARDED:
            break
    else:
        return headers
    of_requests = [value for name, value in headers if name == REQUEST_EXPIRY]
    return [
        (name, value)
        for name, value in headers
        if name not in _NOT_FORWARDED and not (name == EXPIRES_AT and value in of_requests)
    ]
