"""The count of a request's items agrees with what protobuf's decoder builds, however the request is encoded."""

from typing import Any
from unittest.mock import patch

import pytest
from google.protobuf.message import Message
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.limits import item_limits
from ottla.cluster.limits.item_limits import TooManyItemsError, check_proto
from ottla.cluster.limits.request_bounds import ENTRIES_MAX
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.v1 import admin_pb2, log_pb2
from ottla.v1 import messaging_pb2 as pb

WITH_LISTS = [
    row.request_type
    for row in METHODS.values()
    if any(field.is_repeated or field.message_type for field in row.descriptor.input_type.fields)
]
UNKNOWN_FIELD = 1000


def varint(value: int, length: int = 1) -> bytes:
    """Encode a number in at least `length` bytes."""
    groups = [value >> shift & 127 for shift in range(0, max(value.bit_length(), 7 * length), 7)]
    return bytes([*(group | 128 for group in groups[:-1]), groups[-1]])


def encode(draw: st.DrawFn, kind: Any, *, repeats: bool) -> bytes:
    """Draw a message in any form that a decoder accepts. With `repeats`, later values may replace earlier ones."""

    def padded(value: int) -> bytes:
        return varint(value, draw(st.sampled_from((1, 2, 5))))

    def with_length(number: int, content: bytes) -> bytes:
        return padded(number << 3 | 2) + padded(len(content)) + content

    def scalar(field: Any) -> tuple[int, bytes]:
        if field.type == field.TYPE_DOUBLE:
            return 1, bytes(8)
        return 0, padded(draw(st.sampled_from((0, 18, 300, 2**64 - 1))))

    parts = []
    for field in kind.fields:
        is_map = field.message_type is not None and field.message_type.GetOptions().map_entry
        for _ in range(draw(st.integers(0, 3 if repeats or (field.is_repeated and not is_map) else 1))):
            if field.message_type is not None:
                parts.append(with_length(field.number, encode(draw, field.message_type, repeats=repeats)))
            elif field.type in (field.TYPE_STRING, field.TYPE_BYTES):
                parts.append(with_length(field.number, draw(st.sampled_from((b"", b"a", b"\x12\x00")))))
            elif field.is_repeated and draw(st.booleans()):
                values = [scalar(field)[1] for _ in range(draw(st.integers(0, 6)))]
                parts.append(with_length(field.number, b"".join(values)))
            else:
                wire, value = scalar(field)
                parts.append(padded(field.number << 3 | wire) + value)
    # The decoder drops a map's entry with an unknown field.
    if not kind.GetOptions().map_entry and draw(st.booleans()):
        parts.append(with_length(UNKNOWN_FIELD, b"\x12\x00"))
    return b"".join(draw(st.permutations(parts)))


@st.composite
def requests(draw: st.DrawFn, *, repeats: bool) -> tuple[type[Message], bytes]:
    kind = draw(st.sampled_from(WITH_LISTS))
    return kind, encode(draw, kind.DESCRIPTOR, repeats=repeats)


def items_of(message: Message) -> int:
    """Count the nested messages, and the entries of lists and maps."""
    count = 0
    for field, value in message.ListFields():
        values = value if field.is_repeated else [value]
        if field.is_repeated or field.message_type is not None:
            count += len(values) + sum(items_of(each) for each in values if isinstance(each, Message))
    return count


def passes(body: bytes, kind: type[Message], limit: int) -> bool:
    with patch.object(item_limits, "PROTO_ITEMS_MAX", limit):
        try:
            check_proto(body, kind)
        except TooManyItemsError:
            return False
    return True


@given(requests(repeats=True))
def test_the_decoder_never_builds_more_items_than_were_counted(request: tuple[type[Message], bytes]) -> None:
    kind, body = request
    built = items_of(kind.FromString(body))
    assert not built or not passes(body, kind, built - 1)


@given(requests(repeats=False))
def test_only_what_the_decoder_builds_is_counted(request: tuple[type[Message], bytes]) -> None:
    kind, body = request
    assert passes(body, kind, items_of(kind.FromString(body)))


@pytest.mark.parametrize(
    ("kind", "body"),
    [
        (pb.PublishRequest, b"\x92\x00\x00" * 100_001),
        (pb.ReadRequest, b"\x12" + varint(100_001) + b"\x01" * 100_001),
        (pb.PublishRequest, b"\x0a\x01a\x78\x00" * (1 << 20)),
    ],
    ids=["tags of two bytes", "a packed list", "fields that are no items"],
)
def test_no_encoding_evades_the_count(kind: type[Message], body: bytes) -> None:
    with pytest.raises(TooManyItemsError):
        check_proto(body, kind)


def test_the_longest_lists_pass_whatever_their_values_look_like() -> None:
    headers = [log_pb2.Header(key="k", value=b"v")] * 5
    record = log_pb2.Record(key=b"k", value=b"\x12\x92" * 10, timestamp_ms=1, headers=headers)
    check_proto(pb.PublishRequest(records=[record] * ENTRIES_MAX).SerializeToString(), pb.PublishRequest)
    moves = admin_pb2.AlterPartitionReassignmentsRequest()
    for partition in range(ENTRIES_MAX):
        moves.reassignments.add(topic="t", partition=partition, replicas=range(1000, 1007))
    check_proto(moves.SerializeToString(), type(moves))
