"""The number of a host's nodes is stored, and changes only if no data is lost."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.host.node_count import read_count, store_count
from ottla.cluster.host.sizing import Resize, chosen_count, fitting_count
from ottla.cluster.settings.node_config import NodeConfig
from ottla.storage.errors import DataDirectoryError
from tests.kraft.metadata.lab import Lab


def test_auto_follows_the_cores_and_the_memory() -> None:
    assert [fitting_count(cores, None) for cores in (0.5, 2, 2.5, 4, 8, 16, 64)] == [1, 1, 2, 3, 6, 8, 8]
    assert [fitting_count(16, megabytes << 20) for megabytes in (100, 800, 8000)] == [1, 3, 8]


def test_only_an_explicit_number_overrides_the_stored_one() -> None:
    assert [chosen_count(option, None, 6) for option in (None, "auto", "2")] == [1, 6, 2]
    assert [chosen_count(option, 3, 6) for option in (None, "auto", "2")] == [3, 3, 2]


@pytest.mark.parametrize("option", ["0", "-1", "33", "2.5", "all", ""])
def test_an_invalid_number_is_refused(option: str) -> None:
    with pytest.raises(ConfigurationError, match="use auto or a number from 1 to 32"):
        chosen_count(option, None, 1)


def test_a_stored_number_is_never_guessed(tmp_path: Path) -> None:
    config = NodeConfig(log_dir=str(tmp_path / "data"))
    assert read_count(config) is None
    store_count(config, 3)
    assert read_count(config) == 3
    with pytest.raises(DataDirectoryError, match="does not belong to the host of node 2"):
        read_count(replace(config, node_id=2))
    (tmp_path / "data/nodes/102/node.meta").touch()
    (tmp_path / "data/nodes/count").unlink()
    with pytest.raises(DataDirectoryError, match="damaged or missing"):
        read_count(config)


def test_only_nodes_without_replicas_are_removed() -> None:
    lab = Lab(103)
    lab.create("orders", (1,), (102,))
    Resize(1, "a", 3, 2).check(lab.image)
    with pytest.raises(ConfigurationError, match=r"102 and 103 with 1 replica\..*--move-off 102 --move-off 103 --wait"):
        Resize(1, "a", 3, 1).check(lab.image)


def test_a_host_takes_back_its_own_ids_after_a_lost_disk_but_none_of_another_host() -> None:
    image = Lab(1).image
    image = replace(image, brokers={102: replace(image.brokers[1], node_id=102, host="a")})
    Resize(1, "a", 1, 2).check(image)
    with pytest.raises(ConfigurationError, match="node 102 to the host b, but a node of another host"):
        Resize(1, "b", 1, 2).check(image)
