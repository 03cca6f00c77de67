"""Names of the topics that belong to a group."""

import hashlib
import re

NAME_MAX = 249
RETRY_LOG, DEAD_LETTERS, REPLIES, SCHEDULE = "retry-log", "dead-letters", "replies", "schedule"
SUFFIXES = tuple(f".{each}" for each in (RETRY_LOG, DEAD_LETTERS, REPLIES, SCHEDULE))


def retry_log(group: str, topic: str) -> str:
    """Return the topic in which a topic's failed records wait: it has a partition for each of the source's."""
    return _name(f"{group}.{topic}", RETRY_LOG)


def dead_letters(group: str) -> str:
    """Return the topic for the records that the group has given up, from all its topics: it has one partition."""
    return _name(group, DEAD_LETTERS)


def replies(group: str) -> str:
    """Return the topic for the replies to the group's requests: it has one partition."""
    return _name(group, REPLIES)


def schedule(group: str, function: str) -> str:
    """Return the topic for the runs of a scheduled function: it has one partition."""
    return _name(f"{group}.{function}", SCHEDULE)


def is_schedule(topic: str) -> bool:
    """Return whether the topic contains the runs of a scheduled function."""
    return topic.endswith(f".{SCHEDULE}")


def takes_copies(topic: str) -> bool:
    """Return whether records of other topics are copied to this one, so that it must accept any record that they
    accept.
    """
    return topic.endswith((f".{RETRY_LOG}", f".{DEAD_LETTERS}"))


def _name(wanted: str, ending: str) -> str:
    """Build a valid topic name. Invalid characters are replaced; a hash then keeps the names distinct."""
    name = re.sub(r"[^a-zA-Z0-9._-]", "-", wanted)
    if name != wanted or len(name) + len(ending) + 1 > NAME_MAX:
        digest = hashlib.sha256(wanted.encode()).hexdigest()[:8]
        name = f"{name[: NAME_MAX - len(ending) - len(digest) - 2]}-{digest}"
    return f"{name}.{ending}"
