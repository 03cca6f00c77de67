"""Fills topics quickly, and reads the console's streams of messages."""

import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc

from ottla.local import processes
from ottla.local.layout import LocalNode
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder
from ottla.v1 import log_pb2 as pb
from ottla.v1 import log_pb2_grpc
from tests.support.timeouts import LIMIT_S


def batch_of(values: Iterable[bytes], first_ms: int, compression: Compression = Compression.NONE) -> bytes:
    """Each record is a millisecond later than the one before."""
    builder = BatchBuilder()
    for number, value in enumerate(values):
        builder.append(first_ms + number, b"key-%d" % number, value)
    return bytes(builder.build(compression=compression))


def append_batches(address: str, topic: str, partition: int, batches: Sequence[bytes]) -> None:
    """address: the gRPC listener of the leader."""
    with grpc.insecure_channel(address) as channel:
        for batch in batches:
            request = pb.ProduceRequest(acks=pb.ACKS_ALL, timeout_ms=int(LIMIT_S * 1000))
            request.partitions.add(topic=topic, partition=partition, batches=batch)
            (result,) = log_pb2_grpc.LogServiceStub(channel).Produce(request, timeout=LIMIT_S).partitions
            assert not result.HasField("error"), result.error


def stream_events(lines: Iterable[bytes]) -> Iterator[dict[str, Any]]:
    """Yield the events of an operation, and its failure."""
    name = b""
    for line in lines:
        field, _, text = line.strip().partition(b":")
        if field == b"event":
            name = text.strip()
        elif field == b"data" and name in (b"", b"message", b"failure"):
            yield json.loads(text)
        elif not field:
            name = b""


def worker_ids(node: LocalNode) -> list[int]:
    """Return the process ids of a node's console workers."""
    found, parent = [], processes.pid(node)
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_child = f"\nPPid:\t{parent}\n" in (folder / "status").read_text(errors="replace")
            if is_child and b"ottla.console_worker" in (folder / "cmdline").read_bytes():
                found.append(int(folder.name))
    return found
