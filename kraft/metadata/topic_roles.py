"""The role that a topic has because of its name, and the rules that the nodes apply to each role."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from ottla.kraft.metadata.errors import InvalidPartitionsError, InvalidRequestError
from ottla.kraft.metadata.topic_names import (
    AUDIT_TOPIC,
    DELAYS_TOPIC,
    OFFSETS_TOPIC,
    SHARE_STATE_TOPIC,
    TRANSACTIONS_TOPIC,
)
from ottla.retries.topic_names import DEAD_LETTERS, RETRY_LOG


class TopicRole(Enum):
    """What a topic is used for."""

    ORDINARY = auto()
    OFFSETS = auto()
    TRANSACTIONS = auto()
    DELAYS = auto()
    AUDIT = auto()
    SHARE_STATE = auto()
    RETRY_LOG = auto()
    DEAD_LETTERS = auto()


class TopicRules(NamedTuple):
    """How the nodes treat the topics of one role. Each text is a part of an error message, and empty if allowed."""

    why_read_only: str = ""
    """Why clients may neither write records nor delete them."""
    why_not_deletable: str = ""
    why_fixed_partitions: str = ""
    """What would happen with another number of partitions."""
    stays_local: bool = False
    """The nodes read the topic from their disks, so it cannot be tiered."""
    is_backed_up: bool = True
    takes_copies: bool = False
    """Records of other topics are copied to it, so it accepts any size and timestamp that they may accept."""


RULES: Mapping[TopicRole, TopicRules] = {
    TopicRole.ORDINARY: TopicRules(),
    TopicRole.OFFSETS: TopicRules(
        why_read_only="holds the state of consumer groups: commit offsets instead",
        why_not_deletable="stores the offsets of all consumer groups and cannot be deleted: delete groups instead",
        why_fixed_partitions="no group would find its offsets",
        stays_local=True,
    ),
    TopicRole.TRANSACTIONS: TopicRules(
        why_read_only="holds the state of transactions, which only coordinators write",
        why_not_deletable="stores all transactions and cannot be deleted: unused ids expire",
        why_fixed_partitions="no producer would find its state",
        stays_local=True,
        # A restore aborts all open transactions, so it needs no state of their coordinators.
        is_backed_up=False,
    ),
    TopicRole.DELAYS: TopicRules(
        why_read_only="holds delayed records: publish to their own topic",
        why_not_deletable="stores delayed records of all topics and cannot be deleted: delete their topics",
        why_fixed_partitions="repeated requests would not be recognised",
        stays_local=True,
    ),
    TopicRole.AUDIT: TopicRules(
        why_read_only="holds the audit log, which only nodes write",
        why_not_deletable="stores the audit log and cannot be deleted: shorten its retention",
        stays_local=True,
    ),
    TopicRole.SHARE_STATE: TopicRules(
        why_read_only="holds the state of share groups, which only coordinators write",
        why_not_deletable="stores the state of all share groups and cannot be deleted: delete groups instead",
        why_fixed_partitions="no share group would find its state",
        stays_local=True,
    ),
    TopicRole.RETRY_LOG: TopicRules(stays_local=True, takes_copies=True),
    TopicRole.DEAD_LETTERS: TopicRules(stays_local=True, takes_copies=True),
}

_ROLE_BY_NAME = {
    OFFSETS_TOPIC: TopicRole.OFFSETS,
    TRANSACTIONS_TOPIC: TopicRole.TRANSACTIONS,
    DELAYS_TOPIC: TopicRole.DELAYS,
    AUDIT_TOPIC: TopicRole.AUDIT,
    SHARE_STATE_TOPIC: TopicRole.SHARE_STATE,
}
_ROLE_BY_SUFFIX = {RETRY_LOG: TopicRole.RETRY_LOG, DEAD_LETTERS: TopicRole.DEAD_LETTERS}

INTERNAL_TOPICS: Mapping[str, str] = {name: RULES[role].why_read_only for name, role in _ROLE_BY_NAME.items()}
"""Why clients may not write to each internal topic. Every Produce request looks its topics up here."""


def role_of(topic: str) -> TopicRole:
    """Return the role of the topic with this name."""
    _, dot, suffix = topic.rpartition(".")
    return (_ROLE_BY_SUFFIX if dot else _ROLE_BY_NAME).get(suffix, TopicRole.ORDINARY)


def rules_of(topic: str) -> TopicRules:
    """Return the rules for the topic with this name."""
    return RULES[role_of(topic)]


def check_deletable(name: str) -> None:
    """Raise InvalidRequestError if the cluster cannot do without a topic."""
    if reason := rules_of(name).why_not_deletable:
        raise InvalidRequestError(f"topic {name!r} {reason}")


def check_extendable(name: str) -> None:
    """Raise InvalidPartitionsError if the number of a topic's partitions determines where its keys are."""
    if reason := rules_of(name).why_fixed_partitions:
        raise InvalidPartitionsError(f"topic {name!r} has a fixed number of partitions: with another number, {reason}")
