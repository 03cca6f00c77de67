"""A fetch service over partitions with records."""

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import UnknownTopicOrPartitionError
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.fetch import FetchPosition, FetchService
from ottla.storage.log_config import LogConfig
from tests.cluster.replication.replicas import append, lead, replica
from tests.cluster.served import Served


def leading(index: int = 0, *sizes: int) -> Partition:
    """A partition of one batch for each size, all committed."""
    partition = replica(1, index)
    partition.log.reconfigure(LogConfig(max_message_bytes=1 << 20))
    lead(partition, 1, isr=(1,), min_isr=1)
    for size in sizes:
        append(partition, b"x" * size)
    return partition


def handler(*partitions: Partition) -> FetchService:
    return FetchService(Served(lookup(*partitions)), TrafficCounters())


def lookup(*partitions: Partition):
    def find(topic: str, index: int) -> Partition:
        for each in partitions:
            if each.identity.partition == index:
                return each
        raise UnknownTopicOrPartitionError(f"there is no {topic}-{index}")

    return find


def at(offset: int, index: int = 0, *, epoch: int = -1, max_bytes: int = 1 << 20) -> FetchPosition:
    return FetchPosition("t", index, offset, epoch, max_bytes)
