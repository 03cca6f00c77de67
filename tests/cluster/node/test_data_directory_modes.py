"""Other users of the machine cannot read a node's data."""

import os
import stat
from pathlib import Path

import structlog

from ottla.cluster.node.platform import HostPlatform


def test_a_new_data_directory_is_for_owner_and_group_only(tmp_path: Path) -> None:
    umask = os.umask(0)
    try:
        with structlog.testing.capture_logs() as lines:
            disk = HostPlatform().mount(str(tmp_path / "data"))
        disk.make_folder("orders-0")
        disk.open("orders-0/0.log", create=True).close()
        disk.lock(".lock").release_lock()
        disk.close()
    finally:
        os.umask(umask)
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*")}
    assert (modes, lines) == ({"data": 0o750, "orders-0": 0o750, "0.log": 0o640, ".lock": 0o640}, [])


def test_an_existing_directory_that_others_can_read_gets_a_warning(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    with structlog.testing.capture_logs() as lines:
        HostPlatform().mount(str(tmp_path)).close()
    assert [(line["log_level"], line["to_change_it"]) for line in lines] == [("warning", f"`chmod o-rwx {tmp_path}`")]
