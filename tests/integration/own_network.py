"""Real nodes in their own network namespaces, so that tests can cut the links between them.

A test marked with `in_own_network` runs again in a process whose network is empty but for a bridge; each node has a
namespace on it. A cut drops packets at the receiver, so the sender notices nothing and waits.
"""

import functools
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.integration.node_logs import assert_quiet

INSIDE = "OTTLA_TEST_OWN_NETWORK"
SUBNET = "10.213.0"
GRPC, KAFKA, PEER = 9090, 9092, 9190
LIMIT_S = 280
DROP_TABLE = """
table inet cuts {
  set away { type ipv4_addr; }
  chain arriving { type filter hook input priority 0; ip saddr @away drop; }
}
"""


def in_own_network(
    test: Callable[[Path], None], namespaces: Sequence[str] = (), limit_s: float = LIMIT_S
) -> Callable[[Path], None]:
    """Run a test in its own network namespace. namespaces: further options of `unshare`."""

    @functools.wraps(test)
    def run(tmp_path: Path) -> None:
        if os.environ.get(INSIDE):
            test(tmp_path)
            return
        name = os.environ["PYTEST_CURRENT_TEST"].removesuffix(" (call)")
        clean = {key: each for key, each in os.environ.items() if not key.startswith("PYTEST")}
        words = [sys.executable, "-m", "pytest", "-q", "-s", "-p", "no:cacheprovider", name]
        done = subprocess.run(
            ["unshare", "--net", *namespaces, *words],
            env={**clean, INSIDE: "1"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=limit_s,
            check=False,
        )
        print(done.stdout)
        assert done.returncode == 0, done.stdout[-8000:]

    return run


class Host:
    """One node: its namespace, its files, its process."""

    def __init__(self, folder: Path, node_id: int, settings: dict[str, str]) -> None:
        self.node_id = node_id
        self.address = f"{SUBNET}.{node_id}"
        self.grpc = f"{self.address}:{GRPC}"
        self.kafka = f"{self.address}:{KAFKA}"
        self.log = folder / f"node{node_id}.log"
        self._namespace = f"ottla-{os.getpid()}-{node_id}"
        self._link = f"to{node_id}"
        self._folder = folder / f"node{node_id}"
        self._settings = settings
        self.process: subprocess.Popen[bytes] | None = None

    def plug_in(self) -> None:
        """Create the namespace and attach it to the bridge."""
        _run("ip", "netns", "add", self._namespace)
        peer = ("type", "veth", "peer", "name", "eth0", "netns", self._namespace)
        _run("ip", "link", "add", self._link, *peer)
        _run("ip", "link", "set", self._link, "master", "bridge", "up")
        self._inside("ip", "addr", "add", f"{self.address}/24", "dev", "eth0")
        self._inside("ip", "link", "set", "eth0", "up")
        self._inside("ip", "link", "set", "lo", "up")
        self._inside("nft", "-f", "-", text=DROP_TABLE)

    def unplug(self) -> None:
        """Delete the namespace."""
        subprocess.run(["ip", "netns", "del", self._namespace], check=False)

    def hears_no_more(self, *addresses: str) -> None:
        """Drop all packets from these addresses from now on."""
        self._inside("nft", "add", "element", "inet", "cuts", "away", f"{{ {', '.join(addresses)} }}")

    def hears_all(self) -> None:
        """Stop dropping packets."""
        self._inside("nft", "flush", "set", "inet", "cuts", "away")

    def start(self) -> None:
        """Start the node's process."""
        settings = [word for each in self._settings.items() for word in ("--set", "=".join(each))]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [
                    *("ip", "netns", "exec", self._namespace),
                    *(sys.executable, "-m", "ottla", "server"),
                    *("--set", f"node.id={self.node_id}", "--set", f"log.dir={self._folder}"),
                    *("--set", f"listeners={self._listeners()}", "--set", "allow.insecure.listeners=true"),
                    *settings,
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def end(self) -> None:
        """Kill the process."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def _listeners(self) -> str:
        listeners = {"GRPC": GRPC, "KAFKA": KAFKA, "PEER": PEER}
        return ",".join(f"{name}://{self.address}:{port}" for name, port in listeners.items())

    def _inside(self, *words: str, text: str = "") -> None:
        _run("ip", "netns", "exec", self._namespace, *words, text=text)


class Network:
    """Nodes 1 to n on one bridge, to which this process belongs, too."""

    def __init__(self, folder: Path, nodes: int, settings: dict[str, str]) -> None:
        ids = range(1, nodes + 1)
        voters = ",".join(f"{each}@{SUBNET}.{each}:{PEER}" for each in ids)
        common = {"controller.quorum.voters": voters, **settings}
        self.hosts = {each: Host(folder, each, common) for each in ids}

    @property
    def bootstrap(self) -> str:
        """All gRPC listeners."""
        return ",".join(host.grpc for host in self.hosts.values())

    def isolate(self, node_id: int) -> None:
        """Cut a node from its peers, both ways. Clients reach it as before."""
        cut = self.hosts[node_id]
        others = [host for host in self.hosts.values() if host is not cut]
        cut.hears_no_more(*(host.address for host in others))
        for host in others:
            host.hears_no_more(cut.address)

    def heal(self) -> None:
        """Restore all links."""
        for host in self.hosts.values():
            host.hears_all()


@contextmanager
def network(folder: Path, nodes: int = 3, **settings: str) -> Iterator[Network]:
    """Run nodes; `settings` have underscores for dots. Use this only inside `in_own_network`."""
    assert os.environ.get(INSIDE), "this would change the machine's own network"
    safe = {"default.replication.factor": str(nodes), "min.insync.replicas": str(min(nodes, 2))}
    named = {key.replace("_", "."): value for key, value in settings.items()}
    made = Network(folder, nodes, safe | named)
    _run("ip", "link", "set", "lo", "up")
    _run("ip", "link", "add", "bridge", "type", "bridge", "forward_delay", "0")
    _run("ip", "addr", "add", f"{SUBNET}.254/24", "dev", "bridge")
    _run("ip", "link", "set", "bridge", "up")
    try:
        for host in made.hosts.values():
            host.plug_in()
            host.start()
        yield made
    finally:
        for host in made.hosts.values():
            host.end()
            host.unplug()
        assert_quiet(host.log for host in made.hosts.values())


def _run(*words: str, text: str = "") -> None:
    done = subprocess.run(words, input=text, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 0, f"{' '.join(words)}: {done.stderr}"
