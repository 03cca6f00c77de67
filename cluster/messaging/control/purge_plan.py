"""What a client has seen before it confirms a purge. No node stores it, so any node can carry it out. Pure."""

import msgspec

from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.group_controls import is_valid
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import PartitionEnd
from ottla.retries import topic_names

_NO_PLAN = "this is no plan of a purge: pass `plan` from the response of PlanPurge"


class PurgePlan(msgspec.Struct, frozen=True, array_like=True):
    """The ends of a group's partitions and of their retry logs. It names no topic, since those may be hidden."""

    cluster_id: str
    group: str
    sources: tuple[PartitionEnd, ...]
    retry_logs: tuple[PartitionEnd, ...]
    starts: tuple[int, ...]
    """The group's offset in each of `sources` before the count; 0 without one."""

    def __post_init__(self) -> None:
        if len(self.starts) != len(self.sources):
            raise ValueError("each source needs a start")

    def encode(self) -> bytes:
        """Return the plan for the client."""
        return msgspec.msgpack.encode(self)


def checked_plan(data: bytes, group: str, image: MetadataImage) -> PurgePlan:
    """Undo `PurgePlan.encode`. Raises InvalidRequestError unless the plan's offsets still mean the same records."""
    try:
        plan = msgspec.msgpack.decode(data, type=PurgePlan)
    except msgspec.DecodeError, UnicodeDecodeError:
        raise InvalidRequestError(_NO_PLAN) from None
    if (plan.cluster_id, plan.group) != (image.cluster_id, group):
        raise InvalidRequestError(f"this plan was made for another group or cluster: make one for group {group}")
    ends = (*plan.sources, *plan.retry_logs)
    if len({(end.topic_id, end.partition) for end in ends}) < len(ends) or not all(
        is_valid(image, end) for end in ends
    ):
        raise InvalidRequestError(
            f"a topic of group {group} was deleted, or may have lost records, since this plan was made: make a new one"
        )
    # The coordinator checks only the sources, and the audit log names only them.
    sources = {image.topics_by_id[end.topic_id].name for end in plan.sources}
    logs = {topic_names.retry_log(group, name) for name in sources}
    if any(image.topics_by_id[end.topic_id].name not in logs for end in plan.retry_logs):
        raise InvalidRequestError(_NO_PLAN)
    return plan
