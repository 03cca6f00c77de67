"""A new cluster with three voters keeps three replicas, unless the operator decides otherwise."""

import pytest

from ottla.cluster.settings.replication_defaults import replication_defaults

FACTOR, MINIMUM = "default.replication.factor", "min.insync.replicas"


@pytest.mark.parametrize(
    ("voters", "static", "expected"),
    [
        (2, {}, {}),
        (3, {}, {FACTOR: "3", MINIMUM: "2"}),
        (5, {FACTOR: "5"}, {MINIMUM: "2"}),
        (3, {FACTOR: "2"}, {}),
        (3, {MINIMUM: "1"}, {FACTOR: "3"}),
    ],
)
def test_defaults_fill_in_what_is_not_set(voters: int, static: dict[str, str], expected: dict[str, str]) -> None:
    assert replication_defaults(voters, static) == expected
