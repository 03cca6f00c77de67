"""Lowers the progress of groups that a partial restore point has beyond the ends of its partitions. Pure.

Otherwise a group would skip the new records that get these offsets.
"""

from collections.abc import Mapping
from functools import partial
from struct import Struct
from uuid import UUID

from ottla.cluster.groups.records import group_record
from ottla.cluster.groups.records.group_record import OffsetCommitKey, OffsetCommitValue
from ottla.cluster.shares.core import records as share_records
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from ottla.records.replaced_values import NewValue

_VALUE_START = Struct(">hq")
_NO_EPOCH = b"\xff" * 4
_FIRST_VERSION_WITH_EPOCH = 3


def offset_lowering(image: MetadataImage, topic: str) -> NewValue | None:
    """Return how a download changes the records of a topic, if it does. That raises the errors of `decode_record`."""
    ends, topics = image.restore.ends, image.topics_by_name
    if ends and topic == OFFSETS_TOPIC:
        return partial(_lowered_commit, {(name, number): end_offset for name, number, end_offset in ends})
    if ends and topic == SHARE_STATE_TOPIC:
        by_id = {(topics[name].topic_id, number): end_offset for name, number, end_offset in ends if name in topics}
        return partial(_lowered_share_state, by_id)
    return None


def _lowered_commit(end_offsets: Mapping[tuple[str, int], int], key: bytes, value: bytes) -> bytes:
    record = group_record.decode_record(key, value)
    if record and isinstance(record.key, OffsetCommitKey) and isinstance(record.value, OffsetCommitValue):
        version, offset = _VALUE_START.unpack_from(value)
        if offset > (end_offset := end_offsets.get((record.key.topic, record.key.partition), offset)):
            lowered: bytes = _VALUE_START.pack(version, end_offset) + _NO_EPOCH * (version >= _FIRST_VERSION_WITH_EPOCH)
            return lowered + value[len(lowered) :]
    return value


def _lowered_share_state(end_offsets: Mapping[tuple[UUID, int], int], key: bytes, value: bytes) -> bytes:
    share_partition, snapshot = share_records.decode_record(key, value)
    end_offset = end_offsets.get((share_partition.topic_id, share_partition.partition))
    return value if end_offset is None else snapshot.truncated(end_offset).encoded()
