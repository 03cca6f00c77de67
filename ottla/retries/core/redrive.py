"""Redrives or discards dead letters of one key with one record of the retry log, so that the operation is atomic.

The caller reads the latest claim of the retry log, then the decisions about the dead letters, and appends the record
under that claim. If another claim was written in between, the record does not count, and the caller starts over. So
two users who redrive at once, or one whose process is killed and restarted, redrive each dead letter once.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from ottla.retries.core.attempts import NOT_YET


class RedrivenRecord(NamedTuple):
    """A dead letter that is handled again."""

    offset: int
    """The record's offset in the source."""
    dead_letter: int
    """The dead letter's number."""
    at: int
    """The offset of the payload in the dead-letter topic: the dead letter itself, or its last edited version."""


class Redrive(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of the record; its key is that of the dead letters, or of the waiting records."""

    back: Sequence[RedrivenRecord] = ()
    """The dead letters that are handled again."""
    dropped: Sequence[tuple[int, int]] = ()
    """The offsets and numbers of discarded dead letters. Records that wait for them are handled."""
    read_to: int = NOT_YET
    """The offset up to which the dead-letter topic was read. If it is set, a closed key opens and its later dead
    letters are redriven. `retry_now` and `given_up` leave it unset, because they may arrive after the key was closed.
    """
    opened: bool = False
    """The partition's owner has read the dead letters that came since, and the key's new records are handled."""
    retry_now: Sequence[int] = ()
    """The offsets of waiting records to retry at once."""
    given_up: Sequence[int] = ()
    """The offsets of waiting records to make dead letters."""

    def value(self) -> bytes:
        """Encode the value as JSON."""
        return msgspec.json.encode(self)


def read(value: bytes | None) -> Redrive:
    """Decode the value; a damaged one gives an empty Redrive."""
    try:
        return msgspec.json.decode(value or b"{}", type=Redrive)
    except msgspec.DecodeError:
        # This includes ValidationError: a user may have written to the log by hand.
        return Redrive()
