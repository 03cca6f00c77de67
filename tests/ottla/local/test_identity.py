"""A local node keeps its own data directory in an environment that is meant for another node."""

from pathlib import Path

import pytest

from ottla.local.layout import write_configs


def test_the_images_variable_does_not_apply(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (node,) = write_configs(tmp_path, 1, 19090, {})
    assert node.identity_overrides() == []
    monkeypatch.setenv("OTTLA_LOG_DIR", "/var/lib/ottla")
    assert node.identity_overrides() == [f"log.dir={tmp_path / 'node1'}"]
