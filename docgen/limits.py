"""Generates the table of a node's memory in docs/reference/limits.md."""

import re
from pathlib import Path

from docgen.tables import table, with_table
from ottla.cluster.limits.shared_limit import RESERVE_DIVISOR
from ottla.cluster.settings.endpoints import parse_endpoints
from ottla.cluster.settings.memory_shares import MIB, QUEUES_PER_LISTENER, MemoryShares, divide_memory

TARGET = Path(__file__).parents[1] / "docs/reference/limits.md"
(LISTENERS,) = re.findall(r"OTTLA_LISTENERS: (\S+)", (TARGET.parents[2] / "docker-compose.yml").read_text("utf-8"))
ENDPOINTS = parse_endpoints("listeners", LISTENERS).values()
NODES = 5
IDLE_BYTES = 80 * MIB
LIMITS_MIB = (256, 512, 1024, 2048)


def shares_of(limit: int | None) -> MemoryShares:
    """Return the shares of a node of the compose cluster."""
    return divide_memory(limit, 16 << 30, ENDPOINTS)


def most_bytes(limit: int) -> dict[str, float]:
    """Return what each kind of work can take, with its reserve."""
    shares, with_reserve = shares_of(limit), 1 + 1 / RESERVE_DIVISOR
    grpc_listeners = sum(endpoint.is_grpc for endpoint in ENDPOINTS)
    kafka_listeners = sum(endpoint.is_kafka for endpoint in ENDPOINTS)
    return {
        "gRPC calls, 4 KiB each, and their unread bytes": grpc_listeners * shares.grpc.held_bytes,
        "gRPC requests that are arriving": grpc_listeners * shares.grpc.incomplete_bytes * with_reserve,
        "admitted gRPC requests": grpc_listeners * QUEUES_PER_LISTENER * shares.grpc.admitted_bytes,
        "gRPC requests in progress": shares.grpc_requests_bytes * with_reserve,
        "gRPC streams and long polls, 32 KiB each": shares.streams_bytes * with_reserve,
        "HTTP bodies": shares.http_bodies_bytes * with_reserve,
        "Kafka requests": kafka_listeners * shares.kafka_requests_bytes * with_reserve,
        "unread responses": len(ENDPOINTS) * shares.responses_bytes,
        "unread bytes of other nodes": shares.peer_calls_bytes,
        "records that other nodes forward": (NODES - 1) * shares.forwarded_bytes,
        "records of gRPC and HTTP consumers": shares.consumer_records_bytes,
        "indexes of keys for `Get`, 32 bytes a key": shares.key_indexes_bytes,
        "an idle node": IDLE_BYTES,
    }


def page() -> str:
    """Return the page with the shares for some limits."""
    columns = [sizes | {"together": sum(sizes.values())} for sizes in (most_bytes(mib * MIB) for mib in LIMITS_MIB)]
    rows = [(name, *(f"{sizes[name] / MIB:,.0f}" for sizes in columns)) for name in columns[0]]
    return with_table(TARGET, "memory", table(("MiB, with a limit of", *(f"{mib:,}" for mib in LIMITS_MIB)), rows))
