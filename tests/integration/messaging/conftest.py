"""Clients that use only the proto."""

from collections.abc import Iterator
from typing import Any

import grpc
import pytest

from ottla.test_cluster.cluster import Cluster
from ottla.v1 import messaging_pb2_grpc as rpc


@pytest.fixture
def listeners(ottla_cluster: Cluster) -> Iterator[list[Any]]:
    """One client per node, connected only to that node."""
    # Otherwise it would share a connection with earlier tests, which may still be backing off from a dead node.
    options = [("grpc.use_local_subchannel_pool", 1)]
    channels = [grpc.insecure_channel(each, options) for each in ottla_cluster.grpc.split(",")]
    yield [rpc.MessagingServiceStub(channel) for channel in channels]
    for channel in channels:
        channel.close()
