"""A gRPC server that ends a call in the same way as a node that shuts down."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import grpc


@contextmanager
def stopping_server() -> Iterator[tuple[str, Callable[[], bool]]]:
    """Yield the address of a server that stops during its first Publish call, without a response, and a function
    that tells whether this has happened.

    A stopping node does the same to calls that gRPC has received and not yet passed to a handler.
    """
    called, stopped = threading.Event(), threading.Event()

    def publish(_request: bytes, _context: object) -> bytes:
        called.set()
        stopped.wait()
        return b""

    def stop_when_called() -> None:
        called.wait()
        server.stop(grace=None)
        stopped.set()

    with ThreadPoolExecutor(2) as threads:
        methods: Any = {"Publish": grpc.unary_unary_rpc_method_handler(publish)}
        server = grpc.server(threads, [grpc.method_handlers_generic_handler("ottla.v1.MessagingService", methods)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        threads.submit(stop_when_called)
        try:
            yield f"127.0.0.1:{port}", called.is_set
        finally:
            called.set()
