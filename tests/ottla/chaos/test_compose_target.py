"""Which containers of a compose project count as nodes."""

from typing import Any

import pytest

from ottla.chaos.errors import ChaosError
from ottla.chaos.targets.compose import ONE_OFF_LABEL, SERVICE_LABEL, _running_nodes


def container(service: str, state: str = "running", *, is_one_off: bool = False) -> dict[str, Any]:
    return {"Id": "abc", "State": state, "Labels": {SERVICE_LABEL: service, ONE_OFF_LABEL: str(is_one_off)}}


def test_other_containers_are_left_alone() -> None:
    others = [container("certs", "exited"), container("node-exporter"), container("node3", is_one_off=True)]
    assert list(_running_nodes("ottla", [container("node2"), container("node1"), *others])) == [1, 2]


@pytest.mark.parametrize(
    ("other", "advice"),
    [
        (container("node2", "paused"), "docker compose unpause node2"),
        (container("node2", "exited"), "docker compose start node2"),
        (container("chaos", is_one_off=True), "docker stop abc"),
    ],
)
def test_a_cluster_that_is_not_ready_is_refused(other: dict[str, Any], advice: str) -> None:
    with pytest.raises(ChaosError, match=advice):
        _running_nodes("ottla", [container("node1"), other])
