"""A gRPC server that refuses calls in the same way as an overloaded node."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import pairwise
from typing import Any

import grpc

from ottla.cluster.limits.call_queue import RefusalReason
from ottla.cluster.listeners.grpc.admission import STATUSES, OverloadedError
from ottla.cluster.listeners.http.connect_errors import refused
from ottla.kraft.metadata.errors import InvalidRequestError

DELAY_S = 0.5
PUSHBACK = (("grpc-retry-pushback-ms", "500"),)


class OverloadedServer(grpc.GenericRpcHandler):
    """Refuses the first unary calls with a delay, and all later ones for good."""

    def __init__(self, refusals: int) -> None:
        self._refusals = refusals
        self.address = ""
        self._calls_s: list[float] = []

    @property
    def pauses_s(self) -> list[float]:
        """The time after each refusal with a delay until the next call."""
        return [later_s - sooner_s for sooner_s, later_s in pairwise(self._calls_s[: self._refusals + 1])]

    def service(self, _details: object) -> Any:
        return grpc.unary_unary_rpc_method_handler(self._refuse)

    def note_call(self) -> bool:
        """Return whether the call gets a delay."""
        self._calls_s.append(time.monotonic())
        return len(self._calls_s) <= self._refusals

    def _refuse(self, _request: object, context: grpc.ServicerContext) -> None:
        if not self.note_call():
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "enough")
        status = STATUSES[RefusalReason.FULL]
        context.set_trailing_metadata(status.metadata)
        context.abort(status.code, status.message)


@contextmanager
def overloaded_server(refusals: int = 3) -> Iterator[OverloadedServer]:
    """Run the server for the duration of the block."""
    handler = OverloadedServer(refusals)
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads, [handler])
        handler.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        try:
            yield handler
        finally:
            server.stop(grace=None).wait()


@contextmanager
def overloaded_http_server() -> Iterator[OverloadedServer]:
    """Do the same for five calls over HTTP."""
    calls = OverloadedServer(5)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["content-length"]))
            error = OverloadedError("overloaded") if calls.note_call() else InvalidRequestError("enough")
            status, _, body, *_ = refused(error)
            self.send_response(status)
            self.end_headers()
            self.wfile.writelines(body)

    with HTTPServer(("127.0.0.1", 0), Handler) as server, ThreadPoolExecutor(1) as threads:
        calls.address = f"127.0.0.1:{server.server_port}"
        threads.submit(server.serve_forever)
        try:
            yield calls
        finally:
            server.shutdown()
