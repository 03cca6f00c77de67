"""The programs and rights that tests name in the marker `needs`. `python -m tests.needs` prints the missing ones."""

import os
import re
import shutil
import socket
import subprocess
import sys
import tomllib
from collections.abc import Callable, Mapping
from functools import cache, partial
from pathlib import Path
from typing import NoReturn

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from ottla.chaos.targets.lossy_file_system import can_mount
from tests.support.tracked import ROOT

TEST_TOOLS = Path(os.environ.get("OTTLA_TEST_TOOLS") or ROOT / "build/test-tools").resolve()
"""The optional folder with checks and tools that no package has."""
WINDOWS_PYTHON = ROOT / ".venv/windows/python/python.exe"
"""CPython for Windows, which runs under Wine."""
OLD_PYTHON = ROOT / ".venv/old-python/bin/python"
"""Runs old releases of Kafka's clients, which have no builds for a current Python."""
SKIP_PREFIX = "needs "


def find_program(name: str) -> str | None:
    """Return a program's path. Also searches the folders of `.ci/install`, and those that PATH lacks on Debian."""
    from_conda = [*sorted(ROOT.glob(".venv/kube*/bin")), ROOT / ".venv/seaweedfs/bin"]
    folders = [*from_conda, os.environ["PATH"], "/usr/sbin", *sorted(Path("/usr/lib/postgresql").glob("*/bin"))]
    return shutil.which(name, path=os.pathsep.join(map(str, folders)))


def succeeds(*command: str) -> bool:
    """Return whether a program is installed and exits with 0."""
    return _installed(command[0]) and subprocess.run(command, check=False, capture_output=True).returncode == 0


def _installed(*names: str) -> bool:
    return all(map(find_program, names))


def _has_version(lowest: str, *command: str) -> bool:
    """Return whether a program is installed, and the first version that it prints is `lowest` or later."""
    if not _installed(command[0]):
        return False
    printed = re.search(r"\d+(\.\d+)*", subprocess.run(command, check=False, capture_output=True, text=True).stdout)
    return printed is not None and Version(printed[0]) >= Version(lowest)


def _has_java() -> bool:
    has_jdk = all(_has_version("25", name, "--version") for name in ("java", "javac"))
    return has_jdk and _has_version("3.10", "mvn", "--batch-mode", "--version")


def find_chromium() -> str:
    """Return the path of Chromium, or "" if it is not installed."""
    return find_program("chromium") or find_program("chromium-browser") or ""


def find_cgroup_root() -> str:
    """Return the folder at which the control groups of version 2 are mounted, or "" if this user cannot write there."""
    folders = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified"))
    return next((str(folder) for folder in folders if os.access(folder / "cgroup.subtree_control", os.W_OK)), "")


def find_memory_cgroup() -> str:
    """Return a control group in which this user can create groups with a memory limit, or ""."""
    own = Path("/proc/self/cgroup")
    version_1 = re.findall(r":memory:(.*)", own.read_text("ascii")) if own.exists() else []
    folder = f"/sys/fs/cgroup/memory{version_1[0]}" if version_1 else "/sys/fs/cgroup"
    return folder if os.access(f"{folder}/cgroup.procs", os.W_OK) else ""


def _can_boot_hosts() -> bool:
    return bool(find_cgroup_root()) and _installed("systemctl", "curl", "openssl", "ps")


def _has_loopback_addresses() -> bool:
    """macOS has only 127.0.0.1."""
    try:
        socket.create_server(("127.0.0.2", 0)).close()
    except OSError:
        return False
    return True


def _has_c_libraries() -> bool:
    """Return whether librdkafka can be built with everything that its tests use."""
    libraries = "RapidJSON", "libssl", "libzstd", "zlib"
    return _installed("g++", "make") and succeeds("pkg-config", "--exists", *libraries)


def _has_docker() -> bool:
    return succeeds("docker", "info") and (succeeds("docker", "compose", "version") or _installed("docker-compose"))


CHECKS: Mapping[str, Callable[[], bool]] = {
    "c-libraries": _has_c_libraries,
    "chromium": lambda: bool(find_chromium()),
    "compose-v2": partial(succeeds, "docker", "compose", "version"),
    "cpp": partial(_installed, "g++", "pkg-config", "protoc", "grpc_cpp_plugin"),
    "docker": _has_docker,
    "dotnet": partial(_installed, "dotnet"),
    "go": partial(_has_version, "1.27", "go", "version"),
    "haproxy": partial(_installed, "haproxy"),
    "java": _has_java,
    "jq": partial(_installed, "jq"),
    "kubectl": partial(_installed, "kubectl"),
    "kubernetes": partial(_installed, "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"),
    "linux": lambda: sys.platform == "linux",
    "loop-devices": can_mount,
    "loopback-addresses": _has_loopback_addresses,
    "memory-cgroups": lambda: bool(find_memory_cgroup()),
    "network-namespaces": lambda: os.geteuid() == 0 and _installed("ip", "nft", "unshare"),
    "nginx": partial(_installed, "nginx"),
    "node": lambda: _has_version("26", "node", "--version") and _installed("npm"),
    "old-python": OLD_PYTHON.exists,
    "php": partial(succeeds, "php", "-r", "exit(extension_loaded('curl') ? 0 : 1);"),
    "postgresql": partial(_installed, "initdb"),
    "prometheus": partial(_installed, "prometheus", "promtool"),
    "ruby": partial(_installed, "ruby", "grpc_tools_ruby_protoc"),
    "rust": partial(_has_version, "1.100", "cargo", "--version"),
    "seaweedfs": partial(_installed, "weed"),
    "spin": partial(_installed, "spin", "gcc"),
    "systemd": _can_boot_hosts,
    "test-tools": TEST_TOOLS.exists,
    "wine": lambda: _installed("wine") and WINDOWS_PYTHON.exists(),
}


@cache
def is_available(name: str) -> bool:
    """Return whether this machine has what a key of `CHECKS` stands for."""
    return CHECKS[name]()


def skip_without(what: str) -> NoReturn:
    """Skip the test because the machine lacks something. With `--require-needs`, the test fails instead."""
    pytest.skip(SKIP_PREFIX + what)


def only_with(package: str) -> pytest.MarkDecorator:
    """Return a marker that skips a test where `make setup` leaves out a package of the group `dev`."""
    development = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["dependency-groups"]["dev"]
    (marker,) = (requirement.marker for requirement in map(Requirement, development) if requirement.name == package)
    assert marker is not None, f"{package} is installed everywhere"
    return pytest.mark.skipif(not marker.evaluate(), reason=f"{package} has wheels only for {marker}")


if __name__ == "__main__":
    if unknown := set(sys.argv[1:]) - CHECKS.keys():
        sys.exit(f"no test needs {', '.join(sorted(unknown))}: use {', '.join(CHECKS)}")
    print(*(name for name in sys.argv[1:] or CHECKS if not is_available(name)))
