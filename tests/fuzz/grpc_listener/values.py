"""Field values for the fuzzer's `ottla.v1` requests: valid ones by field name, extreme ones by type."""

import random
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from google.protobuf.descriptor import FieldDescriptor

from ottla.kraft.metadata.config_definitions import BROKER_KEYS, TOPIC_KEYS
from ottla.kraft.metadata.config_engine import Definition
from ottla.kraft.metadata.errors import InvalidConfigError
from tests.fuzz.grpc_listener.batches import pool
from tests.storage.batches import NOW_MS

STEADY: Mapping[str, Mapping[str, str]] = {
    "t0": {},
    "t1": {"cleanup.policy": "compact", "segment.bytes": "4096"},
    "t2": {"compression.type": "gzip", "message.timestamp.type": "LogAppendTime"},
    "t3": {"records.check.enable": "true", "retention.bytes": "100000", "segment.bytes": "10000"},
}
"""Topics that always exist. Requests for them reach the most code."""
PARTITIONS = 3
FLEETING = ("t4", "t5")
"""Topics that the fuzzer creates and deletes."""
TOPICS = (*STEADY, *STEADY, *FLEETING)
GROUPS = tuple(f"g{number}" for number in range(20))
MEMBERS = ("m0", "m1", "m2")
EPOCH = -1_000_007
"""A placeholder for the member's current epoch."""
# Fuzzing these settings would make the node reject all records, or keep a file open for each record.
_SPARED = (
    "segment.",
    "log.segment",
    "log.roll",
    "min.insync.replicas",
    "max.message.bytes",
    "message.max.bytes",
    "message.timestamp",
    "log.message.timestamp",
)
TEXTS = ("true", "delete", "compact", "-1", "1", "64", "1000", "70000", "sync", "os", "gzip")


def _settings(known: Mapping[str, Definition]) -> Iterator[tuple[str, str]]:
    for key, definition in known.items():
        yield key, definition.default_text
        if key.startswith(_SPARED):
            continue
        for text in TEXTS:
            try:
                definition.parse(text)
            except InvalidConfigError:
                continue
            yield key, text


SETTINGS = (*_settings(TOPIC_KEYS), *_settings(BROKER_KEYS))
RATES = ("producer_byte_rate", "consumer_byte_rate")

RIGHT: Mapping[str, Sequence[Any]] = {
    "topic": TOPICS,
    "topics": TOPICS,
    "names": FLEETING,
    "NewTopic.name": FLEETING,
    "ConfigResource.name": (*TOPICS, "", "1", GROUPS[0]),
    "ClientQuotaPart.name": ("", "alice"),
    "ClientQuotaComponent.name": ("", "alice"),
    "kind": ("user", "client-id", "ip"),
    "partition": (0, 0, 0, 1, 2),
    "partitions": (1, 1, 2, 3),
    "total_count": (2, 3, 4),
    "replication_factor": (-1, 1),
    "broker_ids": (1,),
    "replicas": (1,),
    "node_id": (1, 1, 2),
    "level": (1,),
    "before_offset": (-1, 0, 1, 5, 50),
    "offset": (0, 0, 1, 5, 50, 1000),
    "timestamp_ms": (0, 1, NOW_MS),
    "leader_epoch": (0,),
    "group_id": GROUPS,
    "group_ids": GROUPS,
    "member_id": (*MEMBERS, *MEMBERS, ""),
    "member_epoch": (EPOCH, EPOCH, EPOCH, EPOCH, 0, -1, -2),
    "group_instance_id": ("i0", "i1"),
    "session_timeout_ms": (6000, 10_000, 45_000),
    "rebalance_timeout_ms": (0, 100, 1000, 1000),
    "heartbeat_interval_ms": (0, 10, 3000),
    "topic_regex": ("", "", "t[0-3]"),
    "assignor": ("", "uniform", "range"),
    "client_id": ("fuzz",),
    "metadata": ("", "note"),
    "states": ("Stable", "Empty"),
    "ListGroupsRequest.types": ("classic", "consumer"),
    "timeout_ms": (0, 10, 100, 1000),
    "producer_id": tuple(range(5)),
    "producer_epoch": (0,),
    "base_sequence": (0, 0, 1, 2, 3),
    "batches": pool(random.Random(1)),
    "Header.key": ("h",),
    "key": (b"", b"k", b"key"),
    "value": (b"", b"v", b"value" * 50),
    "max_bytes": (0, 0, 1 << 10, 1 << 20, 8 << 20),
    "max_wait_ms": (0, 0, 10, 500),
    "min_bytes": (0, 1, 100),
    "credit_bytes": (1 << 10, 1 << 20, 64 << 20),
    "correlation_id": (1, 2, 3),
    "unset": (*(key for key, _ in SETTINGS), *RATES),
}
"""The keys are a message and a field, or only a field."""

_INT32 = (-(2**31), -2, -1, 0, 1, 2, 100, 70_000, 2**31 - 1)
_TEXTS = (
    "",
    " ",
    ".",
    "..",
    "a/b",
    "../t0",
    "t0\n",
    "t.0",
    "t_0",
    "\0",
    "{}%s",
    "é",
    "\u202e\U0001f642",
    "NaN",
    "-1",
    "1e999",
    "__consumer_offsets",
    "__cluster_metadata",
    "*",
    "a" * 249,
    "a" * 250,
    "é" * 20_000,
    "a" * 300_000,
)
EXTREMES: Mapping[int, Sequence[Any]] = {
    FieldDescriptor.TYPE_INT32: _INT32,
    FieldDescriptor.TYPE_INT64: (-(2**63), *_INT32, 2**53 + 1, 2**63 - 1),
    FieldDescriptor.TYPE_ENUM: (-1, 0, 1, 2, 3, 4, 99, 2**31 - 1),
    FieldDescriptor.TYPE_DOUBLE: (float("nan"), float("-inf"), -1.0, 0.0, 0.5, 1e-300, 1e308, float("inf")),
    FieldDescriptor.TYPE_BOOL: (True, False),
    FieldDescriptor.TYPE_STRING: _TEXTS,
    FieldDescriptor.TYPE_BYTES: (b"", b"\0", b"\xff" * 100, bytes(100_000)),
}
