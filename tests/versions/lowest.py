"""`make lowest`: does the wheel work with the lowest versions that it says it works with?

Installs them into a separate environment and runs tests there that use every library: a cluster of real
processes, clients of both listeners, the SDK with and without TLS, `ottla.App`, all codecs. If pip finds no build of a
version for this Python, the range is wrong.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from packaging.requirements import Requirement

from tests.versions.lock import ROOT, requirements

TOOLS = ("pytest", "pytest-timeout", "hypothesis", "trustme")
TESTS = (
    "tests/cluster/grpc_transport/test_interoperability.py",
    "tests/cluster/listeners/test_grpc_overload.py",
    "tests/cluster/security/tls/test_grpc_listener.py",
    "tests/integration/messaging/test_overload.py",
    "tests/ottla/records/test_compression.py",
    "tests/cluster/listeners/test_kafka_connection.py",
    "tests/cluster/security/authentication/test_tokens.py",
    "tests/ottla/cli/test_certs.py",
    "tests/ottla/app/test_app.py",
    "tests/integration/test_api.py",
    "tests/integration/test_python_page.py",
    "tests/integration/clients/test_blocking_clients.py",
    "tests/integration/messaging/test_publish.py",
    "tests/integration/security/test_tls_clients.py",
    "tests/integration/test_nodes.py::test_client_mistakes_are_named_in_the_error",
    "tests/ottla/cli/test_messages.py::test_a_cluster_without_a_majority_is_described_as_what_it_is",
)


def run_in_new_environment(constraints: Sequence[str], tests: Sequence[str]) -> int:
    """Install Ottla with these constraints, and otherwise the newest versions. Returns pytest's exit code."""
    with tempfile.TemporaryDirectory(prefix="ottla-versions-") as folder:
        pins = Path(folder) / "constraints.txt"
        pins.write_text("\n".join(constraints), encoding="utf-8")
        subprocess.run([sys.executable, "-m", "venv", f"{folder}/venv"], check=True)
        python = f"{folder}/venv/bin/python"
        pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
        subprocess.run([*pip, "--constraint", str(ROOT / "constraints.txt"), "pip"], check=True)
        subprocess.run([*pip, "--constraint", str(pins), str(ROOT), *TOOLS], check=True)
        # Old libraries use features that newer ones have since deprecated.
        flags = ["-q", "-p", "no:cacheprovider", "-W", "ignore::DeprecationWarning"]
        return subprocess.run(
            [python, "-m", "pytest", *flags, *tests], cwd=ROOT, env=_environment(), check=False
        ).returncode


def lower_ends() -> list[str]:
    """Return `name==version` for each dependency on this platform. Raises ValueError if one has no lower bound."""
    pins = []
    for requirement in map(Requirement, requirements()):
        lowest = [bound.version for bound in requirement.specifier if bound.operator == ">="]
        if not lowest:
            raise ValueError(f"{requirement} has no lower end (>=)")
        if not requirement.marker or requirement.marker.evaluate():
            pins.append(f"{requirement.name}=={lowest[0]}")
    return pins


def _environment() -> dict[str, str]:
    """Return the environment without PYTHONPATH, which could expose another environment's packages."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}


if __name__ == "__main__":
    sys.exit(run_in_new_environment(lower_ends(), TESTS))
