"""The limits of a container's cgroup are detected, in v1 and v2."""

from pathlib import Path

import pytest

from ottla.cluster.listeners.kafka.server import KafkaLimits
from ottla.cluster.settings.cgroup_limits import core_limit, memory_limit, memory_share, read_shares
from ottla.cluster.settings.node_config import NodeConfig

MB = 1 << 20
NONE_OF_V1 = 9223372036854771712


def _written(tmp_path: Path, own: str, groups: dict[str, object]) -> tuple[Path, Path]:
    (tmp_path / "own").write_text(own, encoding="ascii")
    for name, value in groups.items():
        file = tmp_path / "groups" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{value}\n", encoding="ascii")
    return tmp_path / "own", tmp_path / "groups"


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
    assert memory_limit(*_written(tmp_path, own, groups)) == limit


def test_without_control_groups_there_is_no_limit(tmp_path: Path) -> None:
    assert memory_limit(tmp_path / "none", tmp_path) is None


def test_budgets_follow_the_limit_and_never_rise(monkeypatch: pytest.MonkeyPatch) -> None:
    def limits_with(memory: int | None) -> KafkaLimits:
        monkeypatch.setattr("ottla.cluster.settings.cgroup_limits.memory_limit", lambda: memory)
        config = NodeConfig(listeners="KAFKA://:9092,PEER://:9190", queued_max_request_bytes=8 * MB)
        return KafkaLimits.of(config, read_shares(config))

    assert limits_with(None).max_unsent_bytes == 256 * MB
    small = limits_with(256 * MB)
    assert (small.max_queued_bytes, small.max_unsent_bytes) == (8 * MB, 8 * MB)
    assert small.max_request_bytes == 32 * MB
    assert limits_with(64 << 30) == limits_with(None)


def test_the_nodes_of_a_host_share_its_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ottla.cluster.settings.cgroup_limits.memory_limit", lambda: 900)
    assert (memory_share(NodeConfig()), memory_share(NodeConfig(nodes_on_host=3))) == (900, 300)


@pytest.mark.parametrize(
    ("own", "groups", "cores"),
    [
        ("0::/a/b", {"a/cpu.max": "250000 100000", "a/b/cpu.max": "max 100000"}, 2.5),
        ("0::/", {"cpu.max": "6400000 100000"}, 16),
        ("2:cpu,cpuacct:/docker/f3c1", {"cpu/cpu.cfs_quota_us": 40000, "cpu/cpu.cfs_period_us": 10000}, 4),
        ("2:cpu:/", {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 10000}, 16),
    ],
)
def test_the_cores_are_limited_by_quotas_and_affinity(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own: str, groups: dict[str, object], cores: float
) -> None:
    monkeypatch.setattr("os.process_cpu_count", lambda: 16)
    assert core_limit(*_written(tmp_path, own, groups)) == cores
