"""Groups map to the same partitions as in Kafka, by Java's String.hashCode."""

import pytest

from ottla.cluster.coordination.placement import java_hash, partition_for


@pytest.mark.parametrize(
    ("text", "number"),
    [("", 0), ("hello", 99162322), ("polygenelubricants", -(2**31)), ("\U0001f642", 0xD83D * 31 + 0xDE42)],
)
def test_a_string_has_the_same_hash_code_as_in_java(text: str, number: int) -> None:
    assert java_hash(text) == number


def test_every_group_hash_maps_to_a_partition() -> None:
    assert partition_for("polygenelubricants", 50) == 0
    assert partition_for("hello", 50) == 22
