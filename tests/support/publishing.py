"""Publishes over gRPC."""

import itertools
from collections.abc import Sequence
from typing import Any

import grpc
import pytest
from google.rpc.error_details_pb2 import ErrorInfo, RetryInfo
from grpc_status import rpc_status

from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.support.timeouts import LIMIT_S

AGAIN = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED)
"""A gRPC server that shuts down returns CANCELLED for calls that it has not started to handle."""


def request(topic: str, *texts: str, key: str | None = None, name: str = "", **others: Any) -> Any:
    """Return a request with a record for each text."""
    records = [log_pb2.Record(key_text=key, value_text=text) for text in texts]
    return pb.PublishRequest(topic=topic, records=records, request_id=name, **others)


def places(answer: pb.PublishResponse) -> list[tuple[int, int]]:
    """Partition and offset of each record."""
    return [(each.partition, each.offset) for each in answer.records]


def publish_with_retries(listeners: Sequence[Any], first: int, sent: pb.PublishRequest) -> pb.PublishResponse:
    """Send the request to each node in turn while the error is retriable, as gRPC's retry policy does."""
    for listener in itertools.islice(itertools.cycle(listeners), first, None):
        try:
            return listener.Publish(sent, timeout=LIMIT_S)
        except grpc.RpcError as error:
            if error.code() not in AGAIN:
                raise
    raise AssertionError("nodes come round forever")


def refusal(call: Any) -> tuple[grpc.StatusCode, str, bool]:
    """Status and reason of a call that fails, and whether it says when to try again."""
    with pytest.raises(grpc.RpcError) as caught:
        call()
    status = rpc_status.from_call(caught.value)
    info, retry = ErrorInfo(), False
    assert status is not None, caught.value
    for detail in status.details:
        detail.Unpack(info)
        retry = retry or detail.Is(RetryInfo.DESCRIPTOR)
    return caught.value.code(), info.reason, retry
