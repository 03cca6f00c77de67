"""Errors of record batches."""

from ottla.errors import ErrorCode, OttlaError


class CorruptBatchError(OttlaError):
    """The data is not a complete, undamaged record batch of magic 2.

    Kafka treats this as retriable, because the damage may have happened in transit.
    """

    code = ErrorCode.CORRUPT_MESSAGE
    retriable = True


class InvalidRecordError(OttlaError):
    """The content of an intact batch breaks a rule (counts, offsets, timestamps, compacted topic without key)."""

    code = ErrorCode.INVALID_RECORD

    def __init__(self, message: str, records: tuple[int, ...] = ()) -> None:
        super().__init__(message)
        self.records = records
        """The indexes of the invalid records, from 0; empty when the batch itself is invalid (KIP-467)."""


class UnsupportedCompressionError(OttlaError):
    """This release does not know the codec."""

    code = ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
