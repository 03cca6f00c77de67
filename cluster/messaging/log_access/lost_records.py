"""Lets a consumer wait at records that the object store has lost and that no disk has, and names them to its client."""

import asyncio

from ottla.cluster.services.metadata_view import MetadataView
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.remote_log import Loss, LossState

CHECK_S = 1.0
REPORT_AFTER_S = 5.0
"""The error ends a stream. Until then the stream delivers the records before the loss, and its other partitions."""


class LostRecordsError(OttlaError):
    """A consumer cannot continue until an operator brings lost records back or gives them up."""

    code = ErrorCode.CORRUPT_MESSAGE


class LostRecords:
    """The losses at which the reads of one consumer wait."""

    def __init__(self, metadata_view: MetadataView, consumer_changed: asyncio.Event) -> None:
        self._metadata_view = metadata_view
        self._consumer_changed = consumer_changed
        self._reasons: dict[object, str] = {}
        """The message for each read that has waited for REPORT_AFTER_S, and still waits."""

    def error(self) -> LostRecordsError | None:
        """Return an error for the client if a read has waited for some time."""
        return next(map(LostRecordsError, self._reasons.values()), None)

    async def until_readable(self, topic: str, partition: int, offset: int) -> None:
        """Wait while the metadata lists an offset as lost. The leader keeps looking for its object."""
        read, waited_s = object(), 0.0
        try:
            while (loss := confirmed_loss(self._metadata_view.image, topic, partition, offset)) is not None:
                if waited_s >= REPORT_AFTER_S:
                    self._reasons[read] = (
                        f"the offsets {loss.start_offset} to {loss.end_offset - 1} of {topic}-{partition} are lost in "
                        "the object store, and the group waits for them: see `ottla backup status`"
                    )
                    self._consumer_changed.set()
                await asyncio.sleep(CHECK_S)
                waited_s += CHECK_S
        finally:
            if read in self._reasons:
                del self._reasons[read]
                self._consumer_changed.set()


def confirmed_loss(image: MetadataImage, topic: str, partition: int, offset: int) -> Loss | None:
    """Return the loss that has an offset, if no disk can repair it."""
    if not image.remote_logs or (topic_image := image.topics_by_name.get(topic)) is None:
        return None
    log = image.remote_log(topic_image.topic_id, partition)
    losses = (loss for loss in log.losses if loss.state is LossState.CONFIRMED and offset >= log.start_offset)
    return next((loss for loss in losses if offset in loss.offsets), None)
