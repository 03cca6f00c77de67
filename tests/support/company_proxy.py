"""An HTTP proxy in the environment, as Docker sets it up behind a company's proxy."""

import os
import select
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from unittest.mock import patch

from tests.support.timeouts import LIMIT_S

HOST = "only-the-proxy-knows.invalid"
"""The only host that the proxy reaches. It stands for 127.0.0.1."""
VARIABLES = ("http_proxy", "https_proxy", "grpc_proxy", "all_proxy")


def _pass_on(client: socket.socket, server: socket.socket) -> None:
    while readable := select.select([client, server], [], [], LIMIT_S)[0]:
        if not (data := readable[0].recv(1 << 16)):
            return
        (server if readable[0] is client else client).sendall(data)


@contextmanager
def company_proxy(login: str = "") -> Iterator[list[str]]:
    """Yield the heads of the requests that the proxy gets. It opens tunnels to `HOST`, and refuses everything else."""
    heads: list[str] = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            head = ""
            with suppress(OSError):
                while (line := self.rfile.readline()).strip():
                    head += line.decode()
                heads.append(head)
                if not head.startswith(f"CONNECT {HOST}:"):
                    self.wfile.write(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
                    return
                with socket.create_connection(("127.0.0.1", int(head.split()[1].rpartition(":")[2]))) as server:
                    self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                    _pass_on(self.connection, server)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy, patch.dict(os.environ):
        proxy.daemon_threads = True
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            del os.environ[name]
        for name in VARIABLES:
            os.environ[name] = os.environ[name.upper()] = f"http://{login}127.0.0.1:{proxy.server_address[1]}"
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield heads
        finally:
            proxy.shutdown()
