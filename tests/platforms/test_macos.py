"""Nodes in an imitation of macOS. The nightly stage `macos` also runs `make demo` and `make test` in one."""

import re
import sys
from pathlib import Path

import pytest

from tests.platforms.pythons import Python, imitation_of

pytestmark = pytest.mark.needs("linux")

FULL_SYNCS = """
import asyncio, errno, fcntl, os
from ottla.storage.real_disk import RealDisk

synced = set()
fcntl.fcntl = lambda fd, command: command == fcntl.F_FULLFSYNC and synced.add(os.fstat(fd).st_ino)

def refuse(fd, command):
    raise OSError(errno.ENOTSUP, "not supported")

async def main():
    disk = RealDisk("data")
    disk.make_folder("log")
    segment = disk.open("log/segment", create=True)
    await disk.sync([segment])
    await disk.write_atomic("meta", b"1")
    assert synced == {os.stat(f"data/{name}").st_ino for name in ("", "log", "log/segment", "meta")}
    fcntl.fcntl = refuse
    for sync in (disk.sync([segment]), disk.sync_folder("log"), disk.write_atomic("meta", b"2")):
        try:
            await sync
        except OSError as error:
            print(error.strerror)
    disk.close()

asyncio.run(main())
"""
OPEN_FILES = """
import resource
from ottla.cluster.node.platform import HostPlatform

limits = [256, 2**63 - 1]
resource.getrlimit = lambda _: limits
resource.setrlimit = lambda _, wanted: print(wanted[0])
HostPlatform().mount("data").close()
"""


@pytest.fixture
def macos(tmp_path: Path) -> Python:
    return imitation_of("darwin")._replace(folder=tmp_path)


def test_files_and_folders_get_a_full_sync_whose_failure_is_raised(macos: Python) -> None:
    assert macos.run("-c", FULL_SYNCS).splitlines() == [b"not supported"] * 3


def test_a_node_asks_for_no_more_open_files_than_macos_grants(macos: Python) -> None:
    assert macos.run("-c", OPEN_FILES).splitlines()[0] == b"10240"


@pytest.mark.level("nightly")
@pytest.mark.needs("network-namespaces")
def test_ottla_local_controls_a_secure_cluster_in_a_long_path(tmp_path: Path) -> None:
    folder = tmp_path / ("long" * 20)
    script = f"""
        ottla local up --secure
        ottla local pause 1
        ottla local kill 2
        ottla local status
        ottla local resume 1
        ottla local start 2
        ottla acls recover --principal User:ann --data-dir {folder}/node3
        ottla local down
        ottla local status
    """
    shell = Python([str(Path(__file__).with_name("like_macos.sh")), "bash"], {"OTTLA_LOCAL_DIR": str(folder)})
    output = shell.run("-euc", f'ottla() {{ {sys.executable} -m ottla "$@"; }}\n{script}').decode()
    states = re.findall(r"^\d .*?\b(running|paused|stopped)\b", output, re.MULTILINE)
    assert states == ["paused", "stopped", "running", "stopped", "stopped", "stopped"], output
