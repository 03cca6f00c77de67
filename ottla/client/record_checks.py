"""Checks the types of the parts of a new record."""

from collections.abc import Sequence

from ottla.records.record import Header

BYTES = (bytes, bytearray, memoryview)
HEADER_OVERHEAD = 10
"""The maximum overhead of a header in bytes."""


def no_bytes(what: str, found: object) -> TypeError:
    """Return the error for a part of a record that is not bytes."""
    hint = "; use encode() to convert a str" if isinstance(found, str) else ""
    return TypeError(f"the {what} {found!r:.60} is {type(found).__name__}, not bytes or None{hint}")


def checked_headers_size(headers: Sequence[Header]) -> int:
    """Return the maximum size of headers in bytes. Raises TypeError unless each is a str with bytes or None."""
    size = 0
    for each in headers:
        if not (isinstance(each, tuple | list) and len(each) == 2 and isinstance(each[0], str)):
            raise TypeError(f"the header {each!r:.60} is not a pair of a name (str) and a value (bytes or None)")
        if not (each[1] is None or isinstance(each[1], BYTES)):
            raise no_bytes(f"value of the header {each[0]}:", each[1])
        size += len(each[0]) + len(each[1] or b"") + HEADER_OVERHEAD
    return size
