"""Errors of partition logs."""

import os
from collections.abc import Awaitable, Callable

from ottla.errors import ErrorCode, OttlaError

REPLACE_DIRECTORY = (
    "If other nodes have the metadata and all partitions of this node, move its data directory aside and start it with "
    "an empty one"
)


class OffsetOutOfRangeError(OttlaError):
    """The offset is before the log's start or after its end."""

    code = ErrorCode.OFFSET_OUT_OF_RANGE


class TransactionalBatchError(OttlaError):
    """A transactional batch came without a transactional id. Kafka sends this code for it."""

    code = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED


class InvalidTimestampError(OttlaError):
    """A record's timestamp is outside the topic's limits, or has the type LogAppendTime, which only leaders set."""

    code = ErrorCode.INVALID_TIMESTAMP


class BatchTooLargeError(OttlaError):
    """A record batch exceeds `max.message.bytes`."""

    code = ErrorCode.MESSAGE_TOO_LARGE


class LogOfflineError(OttlaError):
    """The log had an I/O error and is fenced: it accepts and acknowledges nothing until it is opened again."""

    code = ErrorCode.KAFKA_STORAGE_ERROR
    retriable = True


class DiskFullError(LogOfflineError):
    """The disk is full. Nothing was appended; the log is intact, reads continue, and writes succeed again once there is
    space.
    """


class TooManyFilesError(DiskFullError):
    """No file can be opened at the moment. As with a full disk, nothing was changed, and the log recovers
    automatically.
    """


class LogDamagedError(OttlaError):
    """Damage in the middle of a log, which is never truncated."""

    code = ErrorCode.KAFKA_STORAGE_ERROR


class SegmentDamagedError(LogDamagedError):
    """A read has met damage. It succeeds on another replica, or after the repair."""

    retriable = True

    def __init__(self, message: str, base_offset: int | None = None) -> None:
        super().__init__(message)
        self.base_offset = base_offset
        """The base offset of the segment; None if the log knows the damage already."""


class LogChangedError(OttlaError):
    """A log was truncated, compacted or closed during a copy. The copy can be tried again."""

    code = ErrorCode.KAFKA_STORAGE_ERROR
    retriable = True


class UnusableCopyError(OttlaError):
    """Another replica's batches do not fit into a damaged range. Only a new copy of the whole log repairs it."""

    code = ErrorCode.KAFKA_STORAGE_ERROR


class CopyAwaitedError(OttlaError):
    """A repair has changed nothing, because another replica may still send or confirm some of the records."""

    code = ErrorCode.KAFKA_STORAGE_ERROR
    retriable = True


READ_ERRORS = (OSError, SegmentDamagedError)
"""What a read of a segment raises. `LogState.failed` must see them."""


class UnreadableFileError(OttlaError):
    """A small file exists but is damaged. Its content is never guessed or treated as empty, and nothing is deleted
    because of it (NATS #7556).
    """

    code = ErrorCode.KAFKA_STORAGE_ERROR


class NoHolesError(OttlaError):
    """The file system cannot free a part of a file."""

    code = ErrorCode.KAFKA_STORAGE_ERROR


class DataDirectoryError(OttlaError):
    """The data directory cannot be used: it is locked, not writable, or belongs to another node or cluster."""

    code = ErrorCode.KAFKA_STORAGE_ERROR


class NotCachedError(Exception):
    """A read needs the disk. Await `load()`, and repeat the read with the same `DiskReads`."""

    def __init__(self, load: Callable[[], Awaitable[None]]) -> None:
        super().__init__()
        self.load = load


def write_permission_advice() -> str:
    """Say how to make a data directory writable. A container's user is known to its host only by number."""
    user_id = os.getuid()
    advice = (
        f"the node runs with user id {user_id}. Give that user the folder (`sudo chown -R {user_id} FOLDER`, on the "
        "host if it is a bind mount), or use another folder"
    )
    if 0 not in (os.getgid(), *os.getgroups()):
        advice += (
            '. For a new volume or a tmpfs in Ottla\'s image, add group 0 instead: `group_add: ["0"]` in a compose '
            "file, or `--group-add 0` for `docker run`"
        )
    return advice
