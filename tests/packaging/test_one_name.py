"""The package installs one name, which avoids clashes with user code."""

import os
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT, tracked

THEIRS = ("storage.py", "wire.py", "cluster/__init__.py", "kraft/__init__.py")
PROGRAM = """
import os, random, subprocess, sys
import cluster, kraft, storage, wire
import ottla, ottla.sync
from ottla.local.ports import free_base_port

assert {each.MINE for each in (cluster, kraft, storage, wire)} == {True}
assert ottla.__file__.startswith(os.environ["PYTHONPATH"]), ottla.__file__
port = free_base_port(1, random.Random())
command = [sys.executable, "-m", "ottla", "local"]
subprocess.run([*command, "up", "--nodes", "1", "--base-port", str(port)], check=True)
try:
    bootstrap = f"127.0.0.1:{port + 1}"
    with ottla.sync.Admin(bootstrap) as admin:
        admin.create_topic("t", partitions=1)
    with ottla.sync.Producer(bootstrap) as producer:
        print(producer.send_and_wait("t", b"mine"))
finally:
    subprocess.run([*command, "down"], check=True)
"""


@pytest.mark.level("ci")
def test_the_wheel_installs_ottla_and_nothing_else(built: Path) -> None:
    (wheel,) = built.glob("*.whl")
    names = zipfile.ZipFile(wheel).namelist()
    assert {name.partition("/")[0] for name in names} == {"ottla", f"ottla-{wheel.name.split('-')[1]}.dist-info"}
    for room in (
        "cluster/node/broker.py",
        "kraft/driver.py",
        "storage/disk.py",
        "wire/messages/fetch.py",
        "cli/handlers/template/compose.yaml",
        "cli/handlers/template/test_app.py",
    ):
        assert f"ottla/{room}" in names
    assert "ottla/py.typed" in names
    sources = [path.relative_to(ROOT).as_posix() for path in tracked() if path.suffix == ".py"]
    product = [path for path in sources if path.startswith(("ottla/", "cluster/", "kraft/", "storage/"))]
    assert {f"ottla/{path.removeprefix('ottla/')}" for path in product} <= set(names)
    assert len(names) == len(set(names))
    static = ROOT / "cluster" / "console" / "static"
    assert {f"ottla/{each.relative_to(ROOT)}" for each in static.rglob("*") if each.is_file()} <= set(names)


@pytest.mark.level("ci")
def test_the_sdist_has_what_the_wheel_is_made_of(built: Path) -> None:
    (archive,) = built.glob("*.tar.gz")
    with tarfile.open(archive) as found:
        files = {each.name.partition("/")[2] for each in found.getmembers() if each.isfile()}
    assert "cluster/node/broker.py" in files


@pytest.mark.level("ci")
def test_a_program_can_reuse_our_package_names(built: Path, tmp_path: Path) -> None:
    """A file `storage.py` beside a program broke `import ottla`."""
    (wheel,) = built.glob("*.whl")
    site, home = tmp_path / "site", tmp_path / "home"
    zipfile.ZipFile(wheel).extractall(site)
    for name in THEIRS:
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text("MINE = True\n")
    (home / "program.py").write_text(PROGRAM)
    done = subprocess.run(
        [sys.executable, "program.py"],
        cwd=home,
        env={**os.environ, "PYTHONPATH": str(site)},
        capture_output=True,
        text=True,
        check=False,
        timeout=LIMIT_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "RecordMetadata(topic='t', partition=0, offset=0" in done.stdout
