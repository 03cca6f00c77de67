"""The batches that a reader has in memory."""

from collections.abc import Sequence

from ottla.cluster.messaging.log_access.batch_unpacker import MAX_BATCHES_PER_STEP, BatchUnpacker
from ottla.cluster.services.fetch import Fetched
from ottla.records.batch import iter_epoch_starts, iter_headers
from ottla.records.compression import Compression
from ottla.records.record import Record
from ottla.storage.leader_epochs import LeaderEpochs

SHARED_BYTES_MAX = 8 << 10
SHARED_RECORDS_MAX = MAX_BATCHES_PER_STEP
"""Shared batches must be small: no budget counts them until a reader opens them, and no quota counts their decoding."""


class OpenBatches:
    """The result of one read, which is decoded in portions."""

    def __init__(self, fetched: Fetched, offset: int, end_offset: int, keys: frozenset[bytes] | None = None) -> None:
        """With `keys`, batches that contain none of them may be left out."""
        self.partition = fetched.partition
        self.end_offset = end_offset
        self.size = len(fetched.batches)
        self.is_last = end_offset >= fetched.last_stable_offset
        self.records: Sequence[Record] = ()
        """The decoded records that follow the cursor."""
        self.unpacker = BatchUnpacker(fetched.batches, offset, f"{fetched.topic}-{fetched.partition}", keys)
        self.epochs = LeaderEpochs(iter_epoch_starts(fetched.batches))

    async def decode_records(self) -> None:
        """Refill `records` if it is empty. It stays empty at the end. Raises CorruptBatchError."""
        if not self.records:
            self.records = [record for record in await self.unpacker.next() if record.offset < self.end_offset]


async def shared_batches(fetched: Fetched, offset: int) -> OpenBatches | None:
    """Decode a small read completely, so that many readers can use shallow copies of it. Raises CorruptBatchError."""
    if len(fetched.batches) > SHARED_BYTES_MAX or fetched.next_offset - offset > SHARED_RECORDS_MAX:
        return None
    if any(header.compression != Compression.NONE for _, header in iter_headers(fetched.batches)):
        return None
    batches = OpenBatches(fetched, offset, fetched.next_offset)
    await batches.decode_records()
    # The copies have the same unpacker, so it must be at its end.
    return None if await batches.unpacker.next() else batches
