"""ListOffsets: finds offsets by name or by time. All listeners call it."""

from collections.abc import Callable
from enum import Enum
from typing import NamedTuple

from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import has_remote_part
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.fetch import Isolation
from ottla.cluster.services.remote_tier import RemoteTier
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.storage.log_lookup import TimestampedOffset


class OffsetQuery(Enum):
    """Which offset a client asks for."""

    EARLIEST = "earliest"
    EARLIEST_LOCAL = "earliest-local"
    LATEST = "latest"
    LATEST_TIERED = "latest-tiered"
    MAX_TIMESTAMP = "max-timestamp"
    TIMESTAMP = "timestamp"


class OffsetFound(NamedTuple):
    """The outcome for one partition. offset and timestamp_ms are -1 when there is no such record."""

    error: OttlaError | None
    offset: int = -1
    timestamp_ms: int = -1
    leader_epoch: int = -1


class OffsetService:
    """Finds offsets by name or by time in partitions that this broker leads."""

    def __init__(self, partitions: ServedPartitions, remote: Callable[[], RemoteTier] | None = None) -> None:
        self._remote = remote
        self._partitions = partitions
        self._find = partitions.find

    async def confirm_leaders(self) -> None:
        """Call this once before the lookups by time of a request.

        A replaced leader would deny the records of its successor, and the client would then skip them.
        """
        await self._partitions.confirm_roles()

    async def find(
        self,
        caller: Caller,
        topic: str,
        index: int,
        spec: OffsetQuery | None,
        timestamp_ms: int,
        isolation: Isolation = Isolation.READ_UNCOMMITTED,
    ) -> OffsetFound:
        """Return an offset from the committed records. Errors are returned, not raised.

        A `spec` of None stands for one that this release does not know.
        """
        try:
            if spec is None:
                raise InvalidRequestError(f"{topic}-{index}: unknown offset spec: this release does not support it")
            partition = self._find(caller, "ListOffsets", topic, index)
            state = partition.leader()
            epoch = state.leader_epoch
            end_offset = partition.high_watermark
            if spec is OffsetQuery.EARLIEST:
                return OffsetFound(None, partition.start_offset, -1, epoch)
            if spec is OffsetQuery.EARLIEST_LOCAL:
                return OffsetFound(None, partition.local_start_offset, -1, epoch)
            if spec is OffsetQuery.LATEST_TIERED:
                remote = partition.remote
                return OffsetFound(None, remote.end_offset - 1 if remote.chains else -1, -1, remote.last_epoch)
            is_uncertain = end_offset < state.epoch_start_offset
            if is_uncertain and spec is not OffsetQuery.TIMESTAMP:
                raise not_known_yet(partition)
            if isolation is not Isolation.READ_UNCOMMITTED:
                # Damage holds the last stable offset back, which would look like the end of the log.
                partition.log.state.require_complete()
                end_offset = partition.last_stable_offset
            if spec is OffsetQuery.LATEST:
                return OffsetFound(None, end_offset, -1, epoch)
            record = await self._search(partition, timestamp_ms if spec is OffsetQuery.TIMESTAMP else None, end_offset)
            # A new leader may have other records at these offsets by now.
            self._find(caller, "ListOffsets", topic, index).leader_in(epoch)
            if is_uncertain and record is None:
                raise not_known_yet(partition)
        except OttlaError as error:
            return OffsetFound(error)
        return OffsetFound(None, *record) if record is not None else OffsetFound(None, leader_epoch=epoch)

    async def _search(
        self, partition: Partition, timestamp_ms: int | None, end_offset: int
    ) -> TimestampedOffset | None:
        """Search both tiers for a time, or for the largest. The log comes first, because records may leave it."""
        # Any batch can decide the search.
        partition.log.damage.require_uncontested()
        if timestamp_ms is None:
            local = await partition.log.max_timestamp(end_offset=end_offset)
        else:
            local = await partition.log.offset_for_timestamp(timestamp_ms, end_offset=end_offset)
        if self._remote is not None and has_remote_part(partition):
            remote = await self._remote().offset_for_timestamp(partition, timestamp_ms)
            # After an unclean election, remote records may follow local ones.
            if remote and (local is None or _rank(remote, timestamp_ms) < _rank(local, timestamp_ms)):
                return remote
        # The log keeps deleted records while a restore point needs them.
        return local and local._replace(offset=max(local.offset, partition.remote.start_offset))


def _rank(record: TimestampedOffset, timestamp_ms: int | None) -> tuple[int, int]:
    return -record.timestamp_ms if timestamp_ms is None else 0, record.offset


def not_known_yet(partition: Partition) -> OffsetNotAvailableError:
    """Return the error of a leader whose high watermark may be lower than that of its predecessor (KIP-207)."""
    return OffsetNotAvailableError(
        f"the leader of {partition.name} has just been elected and does not know yet how much of it is committed: "
        f"try again"
    )
