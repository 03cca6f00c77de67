"""A gRPC server that refuses calls in the same way as an overloaded node."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import pairwise
from typing import Any

import grpc

DELAY_S = 0.5
PUSHBACK = (("grpc-retry-pushback-ms", "500"),)


class OverloadedServer(grpc.GenericRpcHandler):
    """Refuses the first three unary calls with a delay, and all later ones for good."""

    def __init__(self) -> None:
        self.address = ""
        self._calls_s: list[float] = []

    @property
    def pauses_s(self) -> list[float]:
        """The time after each refusal with a delay until the next call."""
        return [later_s - sooner_s for sooner_s, later_s in pairwise(self._calls_s[:4])]

    def service(self, _details: object) -> Any:
        return grpc.unary_unary_rpc_method_handler(self._refuse)

    def _refuse(self, _request: object, context: grpc.ServicerContext) -> None:
        self._calls_s.append(time.monotonic())
        if len(self._calls_s) > 3:
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "enough")
        context.set_trailing_metadata(PUSHBACK)
        context.abort(grpc.StatusCode.UNAVAILABLE, "overloaded")


@contextmanager
def overloaded_server() -> Iterator[OverloadedServer]:
    """Run the server for the duration of the block."""
    handler = OverloadedServer()
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads, [handler])
        handler.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        try:
            yield handler
        finally:
            server.stop(grace=None).wait()
