"""Says which `min.insync.replicas` is in force for a topic: the setting is capped at the number of replicas."""

from typing import Any

from ottla.cli import runner
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.errors import DENIALS, suppress_codes
from ottla.common.wording import counted

KEY = "min.insync.replicas"


def in_force(topic: Any) -> int:
    """Return the value for the partition with the fewest replicas. topic: its metadata."""
    minimum: int = min([topic.min_insync_replicas, *(len(partition.replicas) for partition in topic.partitions)])
    return minimum


def cap_note(topic: Any) -> str:
    """Return a sentence if another value is in force than the one that is set; otherwise ""."""
    if (value := in_force(topic)) == topic.min_insync_replicas:
        return ""
    return (
        f"{KEY}={value} is in force instead of {topic.min_insync_replicas}, because {topic.name} has "
        f"{counted(value, 'replica')}."
    )


def warn_of_cap(bootstrap: str, topic: str, *, was_changed: bool = True) -> None:
    """Print the `cap_note` of a topic to stderr, if it has one and the user may describe it."""

    async def warn(admin: Admin) -> None:
        with suppress_codes(*DENIALS):
            if note := cap_note((await admin.topics([topic], catch_up=was_changed))[0]):
                echo(note, err=True)

    runner.ask_admin(bootstrap, warn)
