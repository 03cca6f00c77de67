"""No two groups share a topic, or a prefix that an ACL could name."""

import re

from hypothesis import example, given
from hypothesis import strategies as st

from ottla.retries import topic_names

NAMES = st.text("a.-_ ", min_size=1, max_size=5) | st.sampled_from(["a" * 249, "a" * 248 + "b"])


@given(NAMES, NAMES, NAMES)
@example("shop", "shop.eu", "sales")
@example("shop--eu", "shop.eu", "sales")
def test_only_a_group_s_own_topics_have_its_prefix(group: str, other: str, topic: str) -> None:
    for name in (topic_names.retry_log(other, topic), topic_names.dead_letters(other)):
        assert re.fullmatch(r"[a-zA-Z0-9._-]{1,249}", name)
        assert name.startswith(topic_names.group_prefix(group)) == (group == other)
        assert topic_names.group_of(name) in (other, None)
