"""nginx, haproxy and Envoy with configurations that a page shows."""

import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.compat.clients.programs import tool
from tests.support.timeouts import LIMIT_S

SILENCE_S = 12
"""The proxies' idle timeout. It is longer than the ten seconds after which an idle stream sends a heartbeat."""
NGINX = """
daemon off;
pid {folder}/pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
    client_body_timeout {silence_s}s;
    grpc_read_timeout {silence_s}s;
    grpc_send_timeout {silence_s}s;
    {shown}
}}
"""


@contextmanager
def running(proxy: str, shown: str, port: int, folder: Path) -> Iterator[None]:
    """Run a proxy at a port with a documented configuration."""
    program = tool(proxy)
    config = folder / "config.yaml"
    if proxy == "nginx":
        config.write_text(NGINX.format(folder=folder, silence_s=SILENCE_S, shown=shown))
        command = [program, "-p", str(folder), "-c", str(config)]
    elif proxy == "envoy":
        config.write_text(shown)
        command = [program, "--disable-hot-restart", "--concurrency", "1", "--log-level", "error", "-c", str(config)]
    else:
        config.write_text(shown.replace("60s", f"{SILENCE_S}s"))
        command = [program, "-db", "-f", str(config)]
    with subprocess.Popen(command) as process:
        try:
            _wait_for(port, process)
            yield
        finally:
            process.terminate()


def _wait_for(port: int, process: subprocess.Popen[bytes]) -> None:
    limit_s = time.monotonic() + LIMIT_S
    while True:
        assert process.poll() is None, "the proxy has ended"
        try:
            socket.create_connection(("127.0.0.1", port), 1.0).close()
        except OSError:
            assert time.monotonic() < limit_s, "the proxy does not listen"
            time.sleep(0.05)
        else:
            return
