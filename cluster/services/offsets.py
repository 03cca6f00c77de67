"""ListOffsets: finds offsets by name or by time. All listeners call it."""

from enum import Enum
from typing import NamedTuple

from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.fetch import Isolation
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError


class OffsetQuery(Enum):
    """Which offset a client asks for."""

    EARLIEST = "earliest"
    LATEST = "latest"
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

    def __init__(self, partitions: ServedPartitions) -> None:
        self._find = partitions.find

    async def find(
        self,
        caller: Caller,
        topic: str,
        index: int,
        spec: OffsetQuery | None,
        timestamp_ms: int,
        isolation: Isolation = Isolation.READ_UNCOMMITTED,
    ) -> OffsetFound:
        """Return an offset from the committed records. spec None: unknown to this release. Errors are returned, not
        raised.
        """
        try:
            if spec is None:
                raise InvalidRequestError(f"{topic}-{index}: unknown offset spec: this release does not support it")
            partition = self._find(caller, "ListOffsets", topic, index)
            state = partition.leader()
            epoch = state.leader_epoch
            log, committed = partition.log, partition.high_watermark
            if spec is OffsetQuery.EARLIEST:
                return OffsetFound(None, log.log_start_offset, -1, epoch)
            if spec is not OffsetQuery.TIMESTAMP and committed < state.epoch_start_offset:
                raise OffsetNotAvailableError(
                    f"node {state.node_id} has just begun to lead {partition.name} and does not know yet how much "
                    f"of it is committed: try again"
                )
            if isolation is not Isolation.READ_UNCOMMITTED:
                committed = partition.last_stable_offset
            if spec is OffsetQuery.LATEST:
                return OffsetFound(None, committed, -1, epoch)
            if spec is OffsetQuery.MAX_TIMESTAMP:
                found = await log.max_timestamp(end_offset=committed)
            else:
                found = await log.offset_for_timestamp(timestamp_ms, end_offset=committed)
            # A new leader may have other records at these offsets by now.
            self._find(caller, "ListOffsets", topic, index).leader_in(epoch)
        except OttlaError as error:
            return OffsetFound(error)
        return OffsetFound(None, *found) if found is not None else OffsetFound(None, leader_epoch=epoch)
