"""Measures how long a request with 100,000 items blocks a node: `python -m benchmarks.long_requests [NAME ...]`.

The benchmark sends every request of the Kafka protocol once for each of its lists, with that many items in the list. It
prints the processor time of the longest iteration of the node's event loop. The target is at most 50 ms.
"""

import asyncio
import inspect
import pkgutil
import socket
import struct
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from typing import Any
from uuid import UUID

import uvloop

import ottla.wire.messages
from benchmarks.group_members import CLIENT, HEAD
from benchmarks.in_process import Turns, one_node
from ottla.wire.codec import encode
from ottla.wire.schema import Field, Request

COUNTS = (100_000, 50_000, 20_000)
MOST_BYTES = 8_000_000
"""Longer requests are refused."""
MAX_WAIT_S = 30.0
LEFT_OUT = {"ProduceRequest": "as long as records are"}
AS_THEY_ARE = {"max_wait_ms", "min_bytes", "validate_only", "session_epoch", "replica_id"} | {
    "isolation_level",
    "generation_id_or_member_epoch",
}
"""Fields that keep their defaults."""

Path = tuple[str, ...]


def requests() -> Iterator[type[Request]]:
    """Return all request classes."""
    for module in pkgutil.iter_modules(ottla.wire.messages.__path__):
        found = import_module(f"{ottla.wire.messages.__name__}.{module.name}")
        for name, kind in inspect.getmembers(found, inspect.isclass):
            if issubclass(kind, Request) and kind is not Request and name not in LEFT_OUT:
                yield kind


def lists(kind: Any, version: int, above: Path = ()) -> Iterator[Path]:
    """Return the path of each list in a message."""
    for field in _fields(kind, version):
        if field.array:
            yield (*above, field.name)
        if field.kind == "struct":
            yield from lists(field.item, version, (*above, field.name))


def made(kind: Any, version: int, long: Path, count: int, number: int = 0) -> Any:
    """Return a message with `count` items in the list at `long`, and one item in each other list."""
    values: dict[str, Any] = {}
    for field in _fields(kind, version):
        if field.name in AS_THEY_ARE:
            continue
        here = long[:1] == (field.name,)
        below = long[1:] if here else ()
        numbers = range(count) if here and not below else range(number, number + 1)
        if field.kind == "struct":
            things = [made(field.item, version, below, count, each) for each in numbers]
        else:
            things = [_value(field, each) for each in numbers]
        values[field.name] = tuple(things) if field.array else things[0]
    return kind(**values)


def _fields(kind: Any, version: int) -> Iterator[Field]:
    for field in kind.FIELDS:
        if field.since <= version <= field.until:
            yield field


def _value(field: Field, number: int) -> Any:
    if field.kind == "string":
        return f"x{number}"
    if field.kind == "bytes":
        return b"x"
    if field.kind == "uuid":
        return UUID(int=number + 1)
    if field.kind == "bool":
        return False
    return number if field.kind in ("int32", "int64") else min(number, 1)


def frame(kind: type[Request], long: Path) -> tuple[bytes, int]:
    """Return an encoded request, and the number of items in its long list."""
    version = kind.VERSIONS[1]
    flexible = version >= kind.FLEXIBLE
    head = HEAD.pack(kind.API_KEY, version, 1, len(CLIENT)) + CLIENT + (b"\0" if flexible else b"")
    for count in COUNTS:
        body = head + encode(made(kind, version, long, count), version, flexible)
        if len(body) <= MOST_BYTES:
            break
    return struct.pack(">i", len(body)) + body, count


def ask(port: int, sent: bytes) -> None:
    """Send a request and read the whole response."""
    with socket.create_connection(("127.0.0.1", port), MAX_WAIT_S) as connection:
        connection.sendall(sent)
        (left,) = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))
        while left > 0 and (found := connection.recv(min(left, 1 << 20))):
            left -= len(found)


async def _main(folder: str, names: list[str]) -> None:
    async with one_node(folder) as listeners:
        for kind in requests():
            name = kind.__name__.removesuffix("Request")
            if names and name not in names:
                continue
            for long in lists(kind, kind.VERSIONS[1]):
                sent, count = await asyncio.to_thread(frame, kind, long)
                turns = Turns()
                # After the timeout, the next request is measured.
                with suppress(TimeoutError):
                    await asyncio.to_thread(ask, listeners.kafka, sent)
                print(f"{turns.stop() * 1000:6.0f} ms  {name} {'.'.join(long)}: {count:,}", flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as made_folder:
        uvloop.run(_main(made_folder, sys.argv[1:]))
