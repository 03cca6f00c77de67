"""Partitions that are served, without a broker around them."""

from collections.abc import Callable

from ottla.cluster.failover.pending_logs import PendingLogs
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.served_partitions import ServedPartitions


class Served(ServedPartitions):
    """Looks up the test's partitions, and records flush requests in `flushed`."""

    def __init__(self, found: Callable[[str, int], Partition]) -> None:
        self._found = found
        self.pending_logs = PendingLogs()
        self.flushed: list[Partition] = []

    def find(self, caller: Caller, request: str, topic: str, index: int) -> Partition:
        return self.serve(topic, index)

    def find_pending(self, caller: Caller, request: str, topic: str, index: int) -> None:
        return None

    def require_in_sync(self, partition: Partition) -> None:
        """All partitions of a test are in sync."""

    def require_open(self, partition: Partition) -> None:
        """No topic of a test is closed."""

    async def confirm_roles(self) -> None:
        """No other broker can lead these partitions."""

    def serve(self, topic: str, index: int) -> Partition:
        return self._found(topic, index)

    def request_flush(self, partition: Partition) -> None:
        self.flushed.append(partition)
