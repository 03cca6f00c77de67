"""Topic names: Kafka's rules (org.apache.kafka.common.internals.Topic)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.kraft.metadata.errors import InvalidRequestError, InvalidTopicNameError
from ottla.kraft.metadata.topic_names import (
    METADATA_TOPIC,
    check_collision,
    check_new_name,
    check_topic_name,
    collision_keys,
)
from ottla.kraft.store import FOLDER
from ottla.retries import topic_names


@pytest.mark.parametrize("name", ["a", "A.b_c-9", "...", "__consumer_offsets", "x" * 249])
def test_valid_names_are_accepted(name: str) -> None:
    check_topic_name(name)


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("", "empty"),
        (".", "'.' or '..'"),
        ("..", "'.' or '..'"),
        ("x" * 250, "250 characters, but at most 249"),
        ("a b", "only ASCII letters"),
        ("a\n", "only ASCII letters"),
        ("zażółć", "only ASCII letters"),
        ("a/b", "only ASCII letters"),
        ("٣", "only ASCII letters"),
    ],
)
def test_the_error_for_an_invalid_name_states_the_rule(name: str, why: str) -> None:
    with pytest.raises(InvalidTopicNameError, match=why):
        check_topic_name(name)


def test_a_topic_cannot_have_the_name_of_the_metadata_log() -> None:
    """Deleting such a topic deleted the metadata log."""
    with pytest.raises(InvalidRequestError, match="choose another"):
        check_new_name("__cluster_metadata")
    assert f"{METADATA_TOPIC}-0" == FOLDER


@given(st.from_regex(r"\A[a-zA-Z0-9._-]{1,249}\Z"))
def test_every_name_with_valid_characters_is_accepted_except_two(name: str) -> None:
    if name not in (".", ".."):
        check_topic_name(name)


def test_names_that_differ_only_in_dot_and_underscore_collide() -> None:
    taken = collision_keys(["a.b", "c_d"])
    for name, other in [("a_b", "a.b"), ("c.d", "c_d")]:
        with pytest.raises(InvalidTopicNameError, match=other):
            check_collision(name, taken)
    for name in ["a.b", "a-b", "ab"]:
        check_collision(name, taken)


@pytest.mark.parametrize(
    ("name", "other"),
    [
        (topic_names.retry_log("shop_eu", "sales"), topic_names.retry_log("shop", "eu.sales")),
        (topic_names.schedule("shop", "eu_report"), "shop_eu.report.schedule"),
        (topic_names.dead_letters("shop"), "shop_dead-letters"),
        (topic_names.replies("shop"), "shop_replies"),
    ],
)
def test_no_topic_keeps_a_group_from_creating_its_own(name: str, other: str) -> None:
    check_collision(name, collision_keys([other]))
