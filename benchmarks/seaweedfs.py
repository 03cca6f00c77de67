"""Starts SeaweedFS as an S3 server on loopback, for tests and benchmarks. `.ci/install seaweedfs` installs it."""

import json
import os
import random
import secrets
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

from obstore.exceptions import BaseError
from obstore.store import S3Store

from ottla.local.ports import free_base_port

BUCKET = "ottla"
START_TIMEOUT_S = 120
_SERVICES = ("s3", "master", "volume", "filer")


def find_seaweedfs() -> str | None:
    """Return the path of SeaweedFS's program."""
    return shutil.which("weed", path=f"{Path(__file__).parents[1]}/.venv/seaweedfs/bin{os.pathsep}{os.environ['PATH']}")


class SeaweedFs:
    """A server for 100 GB. url: its bucket. environment: the variables that its clients need."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        first_port = free_base_port(2 * len(_SERVICES) + 1, random.Random()) + 1
        self._ports = range(first_port, first_port + 2 * len(_SERVICES))
        self._metrics_port = self._ports.stop
        self._process: subprocess.Popen[bytes] | None = None
        self._admin_secret = secrets.token_hex(16)
        self.url = f"s3://{BUCKET}"
        self.environment = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{first_port}",
            "NO_PROXY": "127.0.0.1",
            "AWS_ACCESS_KEY_ID": secrets.token_hex(8),
            "AWS_SECRET_ACCESS_KEY": secrets.token_hex(16),
        }

    def start(self) -> None:
        """Start the server, with the objects that it had before, and wait until it accepts writes."""
        program = find_seaweedfs()
        assert program, "run `.ci/install seaweedfs`"
        self._write_identities()
        options = [f"-{service}.{kind}" for service in _SERVICES for kind in ("port", "port.grpc")]
        command = [program, "server", "-dir=.", "-ip=127.0.0.1", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]
        command += ["-master.peers=none", "-master.volumeSizeLimitMB=1000", "-volume.max=120"]
        command += [f"{option}={port}" for option, port in zip(options, self._ports, strict=True)]
        command.append(f"-metricsPort={self._metrics_port}")
        log_path = self._folder / "log"
        with log_path.open("ab") as log:
            self._process = subprocess.Popen(
                command, cwd=self._folder, env={"TMPDIR": str(self._folder)}, stdout=log, stderr=log
            )
        deadline_s = time.perf_counter() + START_TIMEOUT_S
        while not self._accepts_writes():
            if self._process.poll() is not None or time.perf_counter() > deadline_s:
                raise RuntimeError(f"SeaweedFS did not start: {log_path.read_text()[-2000:]}")
            time.sleep(0.1)

    def stop(self) -> None:
        """Kill the server, so that connections are refused."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        for port in self._ports:
            for socket_path in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                socket_path.unlink()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Freeze the server, so that requests get no response."""
        assert self._process is not None
        self._process.send_signal(signal.SIGSTOP)
        os.waitpid(self._process.pid, os.WUNTRACED)
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)

    def count_requests(self) -> int:
        """Return how many S3 requests the server has answered since its start."""
        with build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{self._metrics_port}/metrics") as page:
            return sum(int(float(line.split()[-1])) for line in page if line.startswith(b"SeaweedFS_s3_request_total"))

    def _write_identities(self) -> None:
        # An administrator's write creates a missing bucket. Amazon's S3 never does, so clients get fewer rights.
        users = [
            ("admin", self._admin_secret, ["Admin"]),
            (
                self.environment["AWS_ACCESS_KEY_ID"],
                self.environment["AWS_SECRET_ACCESS_KEY"],
                ["Read", "Write", "List"],
            ),
        ]
        identities = [
            {"name": key_id, "credentials": [{"accessKey": key_id, "secretKey": secret}], "actions": actions}
            for key_id, secret, actions in users
        ]
        (self._folder / "s3.json").write_text(json.dumps({"identities": identities}))

    def _accepts_writes(self) -> bool:
        bucket = S3Store(
            BUCKET,
            endpoint=self.environment["AWS_ENDPOINT_URL"],
            access_key_id="admin",
            secret_access_key=self._admin_secret,
            client_options={"allow_http": True},
            retry_config={"max_retries": 0},
        )
        try:
            # One of the first writes to a new bucket takes 13 seconds.
            for _ in range(3):
                bucket.put("ready", bytes(1 << 20))
                bucket.delete("ready")
        except BaseError, FileNotFoundError:
            return False
        return True


@contextmanager
def running_seaweedfs() -> Iterator[SeaweedFs]:
    """Run a server with an empty bucket, and delete its data afterwards."""
    with TemporaryDirectory(prefix="ottla-seaweedfs-") as folder:
        server = SeaweedFs(Path(folder))
        try:
            server.start()
            yield server
        finally:
            server.stop()
