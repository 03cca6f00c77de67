"""The memory limit of a container's cgroup is detected, in v1 and v2."""

from pathlib import Path

import pytest

from ottla.cluster.listeners.kafka.server import KafkaLimits
from ottla.cluster.settings.memory_limit import memory_limit
from ottla.cluster.settings.node_config import NodeConfig

MB = 1 << 20
NONE_OF_V1 = 9223372036854771712


@pytest.mark.parametrize(
    ("own", "groups", "limit"),
    [
        ("0::/", {"memory.max": 256 * MB}, 256 * MB),
        ("0::/", {"memory.max": "max"}, None),
        ("0::/a/b", {"a/memory.max": 300, "a/b/memory.max": "max"}, 300),
        ("4:cpu:/x\n3:memory:/", {"memory/memory.limit_in_bytes": 256 * MB}, 256 * MB),
        ("3:hugetlb,memory:/", {"memory/memory.limit_in_bytes": NONE_OF_V1}, None),
        # With cgroup v1, a container sees its path on the host, but its own cgroup is mounted as the root.
        ("3:memory:/docker/f3c1", {"memory/memory.limit_in_bytes": 512}, 512),
        ("4:cpu:/x", {"memory.max": 1}, None),
        ("", {}, None),
    ],
)
def test_the_lowest_limit_in_the_cgroup_hierarchy_applies(
    tmp_path: Path, own: str, groups: dict[str, object], limit: int | None
) -> None:
    (tmp_path / "own").write_text(own, encoding="ascii")
    for name, value in groups.items():
        file = tmp_path / "groups" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{value}\n", encoding="ascii")
    assert memory_limit(tmp_path / "own", tmp_path / "groups") == limit


def test_without_control_groups_there_is_no_limit(tmp_path: Path) -> None:
    assert memory_limit(tmp_path / "none", tmp_path) is None


def test_budgets_follow_the_limit_and_never_rise() -> None:
    config = NodeConfig(queued_max_request_bytes=8 * MB)
    assert KafkaLimits.of(config, None).max_unsent_bytes == 256 * MB
    small = KafkaLimits.of(config, 256 * MB)
    assert (small.max_queued_bytes, small.max_unsent_bytes) == (8 * MB, 16 * MB)
    assert small.max_request_bytes == 32 * MB
    assert KafkaLimits.of(config, 64 << 30) == KafkaLimits.of(config, None)
