"""The topics that transactions write to."""

import itertools
import random

from ottla.chaos.history import TransactionWrite
from ottla.chaos.scenario import TRANSACTION_RECORDS

WRITES_PER_KEY = 3
"""A key that stayed in use would hide it if compaction lost one of its earlier values."""


class TransactionTopics:
    """Names the topics and plans the records.

    The topic `stream` keeps all records, and each of its partitions is the input of one processor. The topic `trimmed`
    gets DeleteRecords requests.
    """

    def __init__(self, prefix: str, processors: int) -> None:
        self.stream, self.compacted, self.trimmed = f"{prefix}-stream", f"{prefix}-compacted", f"{prefix}-trimmed"
        self.partition_counts = {self.stream: processors, self.compacted: 1, self.trimmed: 1}
        self.partitions = [(topic, number) for topic, count in self.partition_counts.items() for number in range(count)]
        self.acknowledged: dict[tuple[str, int], int] = {}
        """The offset of the latest acknowledged record of each partition. Its transaction may be open."""
        self._values = itertools.count()
        self._keys = itertools.count()

    def random_partitions(self, rng: random.Random) -> list[tuple[str, int]]:
        """Choose the partitions of a transaction's records. One is in `stream`, so that its result stays visible."""
        topics = [self.stream, *rng.choices(list(self.partition_counts), k=TRANSACTION_RECORDS - 1)]
        return [(topic, rng.randrange(self.partition_counts[topic])) for topic in topics]

    def new_write(self, topic: str, partition: int) -> TransactionWrite:
        """Return a record with a new value."""
        key = f"key-{next(self._keys) // WRITES_PER_KEY}" if topic == self.compacted else ""
        return TransactionWrite(topic, partition, f"record-{next(self._values)}", key)
