"""Kafka's rules for topic names."""

import re
from collections.abc import Iterable, Mapping

from ottla.kraft.metadata.errors import InvalidRequestError, InvalidTopicNameError
from ottla.retries.topic_names import SUFFIXES

MAX_NAME_LENGTH = 249
METADATA_TOPIC = "__cluster_metadata"
"""Kafka's name for the metadata log. A partition of such a topic would use that log's folder, and delete it with the
topic.
"""
OFFSETS_TOPIC = "__consumer_offsets"
"""The topic that stores consumer groups and their offsets."""
DELAYS_TOPIC = "__delayed_records"
"""The topic that stores delayed records until they are due."""
AUDIT_TOPIC = "__audit_log"
"""The topic that stores the audit log if `audit.log.destination` is `topic`."""
TRANSACTIONS_TOPIC = "__transaction_state"
"""The topic that stores the state of transactional ids."""
SHARE_STATE_TOPIC = "__share_group_state"
"""Stores the start offsets and delivery counts of share groups."""
RESERVED_TOPICS = frozenset({OFFSETS_TOPIC, DELAYS_TOPIC, AUDIT_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC})
"""The topics that nodes create when they first need them."""
CHECK_TOPIC = "__ottla_check"
"""The topic that `ottla cluster check` creates for its test record."""
_LEGAL = re.compile(r"[a-zA-Z0-9._-]+")


def is_internal(name: str) -> bool:
    """Return whether a topic is one of Ottla's own, or is kept for a group, like a retry log."""
    return name.startswith("__") or name.endswith(SUFFIXES)


def check_topic_name(name: str) -> None:
    """Check a topic name. Raises InvalidTopicNameError naming the broken rule."""
    problem = _problem(name)
    if problem:
        shown = name if len(name) <= MAX_NAME_LENGTH else f"{name[:40]}..."
        raise InvalidTopicNameError(f"topic name {shown!r} is invalid: {problem}")


def check_new_name(name: str) -> None:
    """Check the name of a new topic. Raises InvalidTopicNameError, and InvalidRequestError for METADATA_TOPIC."""
    check_topic_name(name)
    # The controller would refuse the internal topic later.
    check_collision(name, {reserved: reserved for reserved in RESERVED_TOPICS})
    if name == METADATA_TOPIC:
        raise InvalidRequestError(f"topic name {name!r} is reserved for the cluster's metadata log: choose another")


def _problem(name: str) -> str:
    if not name:
        return "it is empty"
    if name in (".", ".."):
        return "it is '.' or '..'"
    if len(name) > MAX_NAME_LENGTH:
        return f"it has {len(name)} characters, but at most {MAX_NAME_LENGTH} are allowed"
    if not _LEGAL.fullmatch(name):
        return "only ASCII letters, digits, '.', '_' and '-' are allowed"
    return ""


def collision_key(name: str) -> str:
    """Return a key that colliding names share: metrics and tools' file names replace '.' with '_'."""
    return name.replace(".", "_")


def collision_keys(names: Iterable[str]) -> dict[str, str]:
    """Return a mapping from collision keys to names."""
    return {collision_key(name): name for name in names}


def check_collision(name: str, existing: Mapping[str, str]) -> None:
    """Raise InvalidTopicNameError if `name` differs from an existing one only in '.' and '_'.

    A group's own topics are exempt, because nobody can choose other names for them.
    """
    other = existing.get(collision_key(name), name)
    if other != name and not name.endswith(SUFFIXES):
        raise InvalidTopicNameError(
            f"topic name {name!r} collides with the topic {other!r}: they differ only in '.' and '_'"
        )
