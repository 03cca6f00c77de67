"""Strings that are not UTF-8 are decoded with replacement characters, as in Kafka."""

import struct

import pytest

from ottla.wire.codec import decode
from ottla.wire.errors import WireError
from ottla.wire.headers import decode_request_header
from ottla.wire.messages.heartbeat import HeartbeatRequest
from ottla.wire.produce import decode_produce


def string(data: bytes) -> bytes:
    return len(data).to_bytes(2) + data


def client_id(data: bytes) -> str:
    return decode_request_header(memoryview(bytes(8) + string(data)), flexible=False).client_id


def group_id(data: bytes) -> str:
    return decode(HeartbeatRequest, 0, False, memoryview(string(data) + bytes(6))).group_id


def produced_topic(data: bytes) -> str:
    request = struct.pack(">hhii", -1, 1, 0, 1) + string(data) + struct.pack(">iii", 1, 0, 0)
    return decode_produce(memoryview(request), 3).partitions[0].topic


def test_invalid_bytes_are_replaced() -> None:
    assert {read(b"caf\xe9") for read in (client_id, group_id, produced_topic)} == {"caf\ufffd"}


def test_a_string_that_no_response_could_hold_is_refused() -> None:
    """A replacement character has three bytes. One such group id would break ListGroups for all clients."""
    for read in (client_id, group_id, produced_topic):
        assert len(read(b"x" + b"\xff" * 10_922).encode()) == 32_767
        with pytest.raises(WireError, match="not UTF-8"):
            read(b"xx" + b"\xff" * 10_922)
