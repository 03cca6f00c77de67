"""Redrives or discards dead letters of one key with one record of the retry log, so that the operation is atomic.

The caller reads the latest claim of the retry log, then the decisions about the dead letters, and appends the record
under that claim. If another claim was written in between, the record does not count, and the caller starts over. So
two users who redrive at once, or one whose process is killed and restarted, redrive each dead letter once.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec


class RedrivenRecord(NamedTuple):
    """A dead letter that is handled again.

    offset: the record's offset in the source. dead_letter: its number. at: the offset of the record in the
    dead-letter topic that has the payload: the dead letter itself, or its last edited version.
    """

    offset: int
    dead_letter: int
    at: int


class Redrive(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of the record; its key is that of the dead letters, or of the waiting records.

    dropped: offsets and numbers of discarded dead letters; records that wait for them are handled. read_to: the offset
    up to which the dead-letter topic was read. opened: the partition's owner has read the dead letters that came since,
    and new records of the key are handled again. retry_now, given_up: offsets of records that wait for a retry.
    """

    back: Sequence[RedrivenRecord] = ()
    dropped: Sequence[tuple[int, int]] = ()
    read_to: int = 0
    opened: bool = False
    retry_now: Sequence[int] = ()
    given_up: Sequence[int] = ()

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
