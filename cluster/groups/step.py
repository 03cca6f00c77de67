"""The result type of group requests."""

from ottla.cluster.coordination import step
from ottla.cluster.groups.records.group_record import GroupRecord


class GroupStep(step.CoordinatorStep[GroupRecord]):
    """A group coordinator's decision, with group records."""
