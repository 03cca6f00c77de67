"""The roles that topics have because of their names."""

import pytest

from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.kraft.metadata.topic_roles import INTERNAL_TOPICS, RULES, TopicRole, role_of, rules_of
from ottla.retries.topic_names import dead_letters, replies, retry_log, takes_copies


def test_every_role_has_rules_and_every_reserved_topic_is_read_only() -> None:
    assert set(RULES) == set(TopicRole)
    assert {name for name, reason in INTERNAL_TOPICS.items() if reason} == RESERVED_TOPICS


@pytest.mark.parametrize("name", ["orders", "retry-log", "dead-letters", "shop.__consumer_offsets", "shop."])
def test_a_similar_name_gives_no_role(name: str) -> None:
    """A restore point ends a retry log before the topics that receive delayed records, so it could lack those."""
    assert role_of(name) is TopicRole.ORDINARY


@pytest.mark.parametrize("name", [retry_log("shop", "a.b"), dead_letters("shop"), replies("shop"), "dead-letters"])
def test_nodes_and_handlers_agree_on_the_topics_that_take_copies(name: str) -> None:
    assert rules_of(name).takes_copies == takes_copies(name)
