"""Applies "TLS and logins" of docs/guides/grpc.md to a built publisher, and runs it against a secure node."""

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

import ottla
from ottla.local.cluster import LocalCluster
from tests.compat.clients.programs import BUILD_S
from tests.compat.messaging.programs import PAGE, Programs, blocks
from tests.timeouts import LIMIT_S


def with_changes(source: str) -> str:
    """Return a publisher after the one diff of the page that fits it. Empty lines separate the parts of a diff."""
    results = []
    for diff in blocks("diff"):
        parts = [(_lines_without(each, "+"), _lines_without(each, "-")) for each in diff.split("\n\n")]
        if all(source.count(old) == 1 for old, _ in parts):
            changed = source
            for old, new in parts:
                changed = changed.replace(old, new)
            results.append(changed)
    (result,) = results
    return result


def _lines_without(part: str, sign: str) -> str:
    return "".join(f"{line[1:]}\n" for line in part.splitlines() if not line.startswith(sign))


def check_secure_publisher(programs: Programs, listener: str) -> None:
    """Change and compile the publisher, which must then write its 100 records."""
    source = programs.folder / programs.source
    source.write_text(with_changes(source.read_text("utf-8")), "utf-8")
    for command in programs.rebuild:
        subprocess.run(command, cwd=programs.folder, check=True, timeout=BUILD_S)
    trusting = ["env", "NODE_EXTRA_CA_CERTS=ca.pem"] if source.suffix == ".ts" else []
    assert publish_securely([*trusting, *programs.publish], programs.folder, listener) == 100


def publish_securely(command: Sequence[str], folder: Path, listener: str) -> int:
    """Run a command with a new node's address and a topic, after the page's preparations. Count the records."""
    (preparations,) = re.findall(r"^```\n(cp ottla-data.*?)^```", PAGE.read_text("utf-8"), re.DOTALL | re.MULTILINE)
    with ottla.Embedded(folder / "ottla-data", nodes=1, processes=True, secure=True) as cluster:
        cluster.topic("orders")
        address = LocalCluster(folder / "ottla-data").node(1).addresses()[listener]
        shell = ["bash", "-ec", f'{preparations}exec "$@"', "bash"]
        subprocess.run([*shell, *command, address, "orders"], cwd=folder, check=True, timeout=LIMIT_S)
        return len(cluster.read("orders"))
