"""When a node's disk deserves a warning, and what to advise. Pure.

`cluster check` and the console use this. The alert OttlaDiskFillsUp has the same rule in Prometheus' language.
"""

import heapq
from collections.abc import Container, Iterable, Mapping

from ottla.common.commands import command_line
from ottla.common.wording import human_size, listed, named_nodes

NAMED_TOPICS = 3
IS_FULL = "the disk is full on"
FULL_DISK_REMEDY = "delete records or enlarge the volume, see `ottla cluster check`"


def disk_is_full(node_ids: Iterable[int]) -> str:
    """Say where the disk is full."""
    return f"{IS_FULL} {named_nodes(node_ids)}"


def is_filling_up(*, free_bytes: int, total_bytes: int, logs_bytes: int) -> bool:
    """Return whether the logs have three quarters of the space that they can get, or the disk is nine tenths full.

    The first rule gives an early warning on a volume of their own, and none on a laptop that is full of other files.
    A size of 0 is unknown.
    """
    return total_bytes > 0 and (free_bytes < logs_bytes / 3 or free_bytes < total_bytes / 10)


def largest_topics(sizes: Mapping[str, int]) -> list[tuple[str, int]]:
    """Return the topics that a warning names, with their sizes."""
    return heapq.nlargest(NAMED_TOPICS, (item for item in sorted(sizes.items()) if item[1]), key=lambda item: item[1])


def retention_command(topic: str) -> str:
    """Return the command that limits a topic to seven days."""
    return f"`{command_line('ottla topics alter {} --config retention.ms=604800000', topic)}`"


def space_advice(without_retention: Mapping[str, int], with_groups: Container[str] = ()) -> str:
    """Say how to gain space, given the bytes that a node has of each topic without a retention."""
    if not (largest := largest_topics(without_retention)):
        return "Enlarge the volume, or shorten the retention of large topics: `ottla topics list --long` shows them."
    names = listed(f"{topic} ({human_size(size)})" for topic, size in largest)
    growing, topic = f"Without a retention, {names} only grow{'s' * (len(largest) == 1)}.", largest[0][0]
    if topic not in with_groups:
        return f"{growing} Enlarge the volume, or set one: {retention_command(topic)} deletes records after seven days."
    trim = command_line("ottla topics trim {} --finished", topic)
    alter = command_line("ottla topics alter {} --config retention.finished.ms=3600000", topic)
    return (
        f"{growing} Enlarge the volume, or delete what all groups have finished: `{trim}` does it now, and `{alter}` "
        "always after an hour."
    )
