"""Names of the topics that belong to a group.

Each name begins with `group_prefix`, which no other group's names begin with. So groups share no topic and no ACL.
"""

import hashlib
import re
from collections.abc import Collection

NAME_MAX = 249
RETRY_LOG, DEAD_LETTERS, REPLIES, SCHEDULE = "retry-log", "dead-letters", "replies", "schedule"
SUFFIXES = tuple(f".{ending}" for ending in (RETRY_LOG, DEAD_LETTERS, REPLIES, SCHEDULE))
GROUP_MAX = 160
"""The characters of a group's name that its topics show."""
_HASH_CHARS = 9
_PLAIN_GROUP = re.compile(r"\w+([.-]\w+)*", re.ASCII)


def group_prefix(group: str) -> str:
    """Return how the names of a group's topics begin: `shop.` for `shop`, and `shop--eu.` for `shop.eu`.

    A name that cannot be written like this gets three hyphens and a hash.
    """
    name = group.replace(".", "--")
    if len(name) <= GROUP_MAX and _PLAIN_GROUP.fullmatch(group):
        return f"{name}."
    return f"{re.sub(r'[^a-zA-Z0-9_]', '-', group[:GROUP_MAX])}---{_digest(group)[:16]}."


def group_of(topic: str) -> str | None:
    """Return the group that one of these topics belongs to; None if the name has only a hash of it."""
    group = topic.partition(".")[0].replace("--", ".")
    return group if topic.startswith(group_prefix(group)) else None


def copies_of(topic: str, topics: Collection[str]) -> list[str]:
    """Return the retry logs of a topic among the given ones, and the dead-letter topics of their groups."""
    prefixes = {f"{name.partition('.')[0]}." for name in topics if name.endswith(RETRY_LOG)}
    handling = [prefix for prefix in prefixes if _name(prefix, topic, RETRY_LOG) in topics]
    return [name for prefix in handling for name in (_name(prefix, topic, RETRY_LOG), prefix + DEAD_LETTERS)]


def source_of(topic: str) -> str | None:
    """Return the topic that a retry log belongs to; None for another name. See `is_retry_log_of` for the longest."""
    rest = topic.partition(".")[2]
    return rest.removesuffix(f".{RETRY_LOG}") if rest.endswith(f".{RETRY_LOG}") else None


def retry_logs_of(group: str, topics: Collection[str]) -> dict[str, str]:
    """Return a group's retry logs among the given topics, by their sources, which may be deleted or hidden."""
    prefix, logs = group_prefix(group), {}
    for name in sorted(name for name in topics if name.startswith(prefix)):
        if source := source_of(name):
            # The longest names have only the beginning of their source, and a hash.
            candidates = topics if len(name) == NAME_MAX else ()
            logs[next((each for each in candidates if _name(prefix, each, RETRY_LOG) == name), source)] = name
    return logs


def is_retry_log_of(topic: str, source: str, *, prefixed: bool) -> bool:
    """Return whether a retry log with NAME_MAX characters, whose source may be cut off, can belong to this one.

    With `prefixed`, `source` stands for all topics that begin with it.
    """
    if not prefixed:
        return topic == _name(f"{topic.partition('.')[0]}.", source, RETRY_LOG)
    shown = source_of(topic) or ""
    return shown.startswith(source) or source.startswith(shown[:-_HASH_CHARS])


def has_dead_letters(topic: str) -> bool:
    """Return whether a topic has the name of a group's dead letters."""
    return topic.endswith(f".{DEAD_LETTERS}")


def retry_log(group: str, topic: str) -> str:
    """Return the topic in which a topic's failed records wait: it has a partition for each of the source's."""
    return _name(group_prefix(group), topic, RETRY_LOG)


def dead_letters(group: str) -> str:
    """Return the topic for the records that the group has given up, from all its topics: it has one partition."""
    return group_prefix(group) + DEAD_LETTERS


def replies(group: str) -> str:
    """Return the topic for the replies to the group's requests: it has one partition."""
    return group_prefix(group) + REPLIES


def schedule(group: str, function: str) -> str:
    """Return the topic for the runs of a scheduled function: it has one partition."""
    return _name(group_prefix(group), function, SCHEDULE)


def is_schedule(topic: str) -> bool:
    """Return whether the topic contains the runs of a scheduled function."""
    return topic.endswith(f".{SCHEDULE}")


def takes_copies(topic: str) -> bool:
    """Return whether records of other topics are copied to this one, so that it must accept any record that they
    accept.
    """
    return topic.endswith((f".{RETRY_LOG}", f".{DEAD_LETTERS}"))


def _name(prefix: str, subject: str, ending: str) -> str:
    """Build a valid topic name. Invalid characters are replaced; a hash then keeps the names distinct."""
    name, room = re.sub(r"[^a-zA-Z0-9._-]", "-", subject), NAME_MAX - len(prefix) - len(ending) - 1
    if name != subject or len(name) > room:
        name = f"{name[: room - _HASH_CHARS]}-{_digest(subject)[: _HASH_CHARS - 1]}"
    return f"{prefix}{name}.{ending}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
