"""Groups lie where Kafka's tools look for them: numbers of Java's String.hashCode."""

import pytest

from ottla.cluster.coordination.placement import java_hash, partition_for


@pytest.mark.parametrize(
    ("text", "number"),
    [("", 0), ("hello", 99162322), ("polygenelubricants", -(2**31)), ("\U0001f642", 0xD83D * 31 + 0xDE42)],
)
def test_a_text_has_the_number_that_java_gives_it(text: str, number: int) -> None:
    assert java_hash(text) == number


def test_a_group_has_a_partition_whatever_its_number() -> None:
    assert partition_for("polygenelubricants", 50) == 0
    assert partition_for("hello", 50) == 22
