"""Clients that are generated from proto/ alone, behind nginx and haproxy as docs/grpc/partitions.md sets them up.

The programs stay idle for longer than the proxies' idle timeout.
"""

import asyncio
import random
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.clients.programs import ROOT, fetch, go, node
from tests.compat.messaging.programs import EXAMPLES
from tests.compat.proxies.running import running
from tests.support.examples import example
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("nginx", "haproxy", "go", "node")]

HERE = Path(__file__).parent
PROTO = ROOT / "proto"
PROGRAMS_SILENCE_S = 25


class Programs(NamedTuple):
    """Commands to run in the folder: a program that stays idle for a while, and the example."""

    folder: Path
    silent: list[str]
    shown: list[str]


class Proxied:
    """Three nodes that direct their clients to a proxy: node N advertises `ports[N]`."""

    def __init__(self, folder: Path) -> None:
        self.cluster = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()))
        first = free_base_port(3, random.Random())
        self.ports = {each.node_id: first + each.node_id for each in self.cluster.nodes}
        for each in self.cluster.nodes:
            told = f"GRPC://127.0.0.1:{self.ports[each.node_id]}"
            with each.config.open("a", encoding="utf-8") as file:
                file.write(f'"advertised.listeners" = "{told}"\n')

    def each_node(self, block: str) -> str:
        """Repeat a documented block for each node."""
        made = ""
        for each in self.cluster.nodes:
            text = block.replace("127.0.0.1:19091", each.grpc).replace("node1", f"node{each.node_id}")
            made += re.sub(r":?\b9091\b", f"127.0.0.1:{self.ports[each.node_id]}", text)
        return made

    @contextmanager
    def behind(self, proxy: str, folder: Path) -> Iterator[str]:
        """Run the proxy and yield a bootstrap address. Skips if the proxy is not installed."""
        with running(proxy, self.each_node(example(f"grpc/proxy/{proxy}")), self.ports[1], folder):
            yield f"127.0.0.1:{self.ports[1]}"


@pytest.fixture(scope="module")
def proxied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxied]:
    """Three running nodes that advertise the proxy's ports."""
    made = Proxied(tmp_path_factory.mktemp("proxied") / "cluster")
    try:
        asyncio.run(made.cluster.up())
        yield made
    finally:
        made.cluster.down()


@pytest.fixture(scope="module")
def in_node(tmp_path_factory: pytest.TempPathFactory) -> Programs:
    """The JavaScript programs, which load the .proto files at run time."""
    folder = tmp_path_factory.mktemp("node")
    command = node(HERE / "node", folder)
    shutil.copytree(PROTO, folder / "proto")
    shutil.copy(EXAMPLES / "partitions/main.mjs", folder / "shown.mjs")
    return Programs(folder, [*command, "idle.mjs"], [*command, "shown.mjs"])


@pytest.fixture(scope="module")
def in_go(tmp_path_factory: pytest.TempPathFactory) -> Programs:
    """The Go programs, with code that is generated as the example says."""
    folder = tmp_path_factory.mktemp("go") / "fruit"
    shutil.copytree(HERE / "go", folder)
    shutil.copy(EXAMPLES / "go/buf.gen.yaml", folder)
    fetch(["go", "mod", "download"], folder)
    shutil.copy(EXAMPLES / "partitions/main.go", folder)
    buf = str(Path(sys.executable).with_name("buf"))
    subprocess.run([buf, "generate", str(PROTO)], cwd=folder, check=True)
    silent = go(folder, "./idle", folder / "silent")
    return Programs(folder, silent, go(folder, ".", folder / "shown"))


@contextmanager
def _running(command: list[str], folder: Path) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def _said(process: subprocess.Popen[str]) -> str:
    said, _ = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 0, said
    return said


@pytest.mark.parametrize("proxy", ["nginx", "haproxy"])
def test_streams_survive_silence_behind_a_proxy(
    proxy: str, proxied: Proxied, in_node: Programs, in_go: Programs, tmp_path: Path
) -> None:
    silence = str(PROGRAMS_SILENCE_S)
    with (
        proxied.behind(proxy, tmp_path) as bootstrap,
        _running([*in_node.silent, bootstrap, silence], in_node.folder) as first,
        _running([*in_go.silent, bootstrap, silence], in_go.folder) as second,
    ):
        for each in (in_node, in_go):
            with _running([*each.shown, bootstrap], each.folder) as shown:
                assert "number 2" in _said(shown)
        assert _said(first) == _said(second) == "PASS goes on after a silence\n"
