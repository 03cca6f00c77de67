"""Hosts on loopback, each a process of `ottla server --nodes`."""

import json
import os
import random
import re
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from urllib.request import Request, urlopen

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.local.processes import has_ended
from tests.integration.node_logs import COMPLAINTS
from tests.support.timeouts import LIMIT_S, LONG_LEASE

OTTLA = sys.executable, "-m", "ottla"


def until(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s, "waited in vain"
        time.sleep(0.05)


class ForkedHosts:
    """Up to three hosts with up to three nodes each. A host has the id of its first node. The caller must close it."""

    def __init__(self, folder: Path, hosts: int, *, secure: bool = False) -> None:
        settings = {**LONG_LEASE, "safe.stop.timeout.ms": "60000"}
        self.base_port = free_base_port(9, random.Random())
        self.local = LocalCluster.init(folder, nodes=hosts, base_port=self.base_port, settings=settings, secure=secure)
        self.parents: dict[int, subprocess.Popen[bytes]] = {}
        self._tls = ssl.create_default_context(cafile=self.local.security.ca) if secure else None

    def start(self, host: int, options: str = "") -> None:
        node = self.local.node(host)
        with node.log.open("wb") as log:
            command = [*OTTLA, "server", "--config", str(node.config), *options.split()]
            self.parents[host] = subprocess.Popen(command, stderr=log, start_new_session=True)

    def log(self, host: int) -> str:
        """Return the log since the last start."""
        text = self.local.node(host).log.read_text()
        assert not COMPLAINTS.search(text), text
        return text

    def pids(self, host: int) -> dict[int, int]:
        """Return the newest process of each forked node."""
        return {int(node): int(pid) for node, pid in re.findall(r"node started .*node=(\d+) pid=(\d+)", self.log(host))}

    def get(self, host: int, path: str, headers: Mapping[str, str] | None = None) -> str:
        request = Request(self.local.node(host).http_url + path, headers=dict(headers or {}))
        with urlopen(request, timeout=LIMIT_S, context=self._tls) as response:
            return str(response.read().decode())

    def log_in(self, host: int) -> dict[str, str]:
        """Return the header with the admin's cookie for the console."""
        login = json.dumps({"user": "admin", "password": self.local.security.password_file.read_text()}).encode()
        url = f"{self.local.node(host).http_url}/api/v1/session"
        with urlopen(Request(url, login, {"Content-Type": "application/json"}), context=self._tls) as response:
            return {"Cookie": response.headers["Set-Cookie"].partition(";")[0]}

    def until_ready(self) -> None:
        until(lambda: all(map(self._is_ready, self.parents)))

    def _is_ready(self, host: int) -> bool:
        assert self.parents[host].poll() is None, self.log(host)
        try:
            return bool(self.get(host, "/readyz"))
        except OSError:
            return False

    def exit_code(self, host: int) -> int:
        """Wait for the end of the parent and of all nodes."""
        code, pids = self.parents[host].wait(LIMIT_S), self.pids(host).values()
        until(lambda: all(map(has_ended, pids)))
        return code

    def stop(self, host: int) -> None:
        """Press Ctrl-C, which reaches the whole process group."""
        os.killpg(self.parents[host].pid, signal.SIGINT)
        assert self.exit_code(host) == 0, self.log(host)
        assert not re.search("without permission|timed out while moving", self.log(host)), self.log(host)

    def error(self, host: int) -> str:
        """Wait until the host has failed, and return its only error."""
        assert self.exit_code(host) == 1
        (error,) = re.findall(r"^ottla: (.*)", self.log(host), re.MULTILINE)
        return str(error)

    def close(self) -> None:
        for parent in self.parents.values():
            parent.kill()
            parent.wait()
        for host in self.parents:
            print(self.log(host))
