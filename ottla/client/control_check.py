"""The warnings of `cluster check` about groups that are paused, limited or purged. Pure."""

from collections.abc import Iterator, Sequence

from ottla.common.commands import command_line
from ottla.common.wording import counted, human_duration
from ottla.v1 import groups_pb2

NAMED_GROUPS_MAX = 5


def control_warnings(groups: Sequence[groups_pb2.ListedGroup], now_ms: int) -> Iterator[str]:
    """Yield a warning for each group with members that ignore its controls, and for each paused one."""
    ignored = [group for group in groups if group.ignoring_member_count]
    for group in ignored[:NAMED_GROUPS_MAX]:
        yield (
            f"the pause, purge or limit of the group {group.group_id!r} does not hold for "
            f"{counted(group.ignoring_member_count, 'member')}: "
            f"`{command_line('ottla groups describe {}', group.group_id)}` has the names"
        )
    if (more := len(ignored) - NAMED_GROUPS_MAX) > 0:
        yield f"members also ignore the pause, purge or limit of {counted(more, 'more group')}"
    paused = [group for group in groups if group.HasField("pause")]
    for group in paused[:NAMED_GROUPS_MAX]:
        yield (
            f"the group {group.group_id!r} was paused by {group.pause.principal} "
            f"{human_duration(max(now_ms - group.pause.since_ms, 0))} ago: "
            f"`{command_line('ottla groups resume {}', group.group_id)}` ends that"
        )
    if (more := len(paused) - NAMED_GROUPS_MAX) > 0:
        yield f"{counted(more, 'more group is', 'more groups are')} paused: `ottla groups list --verbose` shows them"
