"""A real node under more calls than its queue takes."""

import asyncio
import re
import urllib.request
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.test_cluster.cluster import Cluster
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.integration.conftest import running
from tests.support.publishing import refusal, request
from tests.support.timeouts import LIMIT_S


@pytest.fixture
def small_queues(tmp_path: Path) -> Iterator[LocalCluster]:
    yield from running(tmp_path, {"queued.max.grpc.calls": "10"})


@pytest.mark.level("ci")
def test_refused_calls_store_nothing_and_are_counted(small_queues: LocalCluster) -> None:
    node, topic = small_queues.nodes[0], "flooded"

    async def flood() -> list[grpc.StatusCode]:
        async with Admin(small_queues.bootstrap) as admin, grpc.aio.insecure_channel(node.grpc) as channel:
            await admin.create_topic(topic, partitions=1)
            stub: Any = MessagingServiceStub(channel)
            calls = [stub.Publish(request(topic, str(number)), timeout=LIMIT_S) for number in range(500)]
            codes = [await call.code() for call in calls]
            assert (await stub.Publish(request(topic, "last"))).records[0].offset == codes.count(grpc.StatusCode.OK)
            return codes

    codes = Counter(asyncio.run(flood()))
    assert codes.keys() == {grpc.StatusCode.OK, grpc.StatusCode.UNAVAILABLE}
    with urllib.request.urlopen(f"http://{node.http}/metrics", timeout=LIMIT_S) as page:
        counts = re.findall(r"^ottla_grpc_refused_calls_total\{.*\} (.*)", page.read().decode(), re.MULTILINE)
    assert sorted(map(float, counts)) == [0, 0, 0, 0, codes[grpc.StatusCode.UNAVAILABLE]]


def test_a_request_that_is_no_protobuf_is_the_callers_error(ottla_cluster: Cluster) -> None:
    with grpc.insecure_channel(ottla_cluster.grpc.split(",")[0]) as channel:
        publish: Any = channel.unary_unary("/ottla.v1.MessagingService/Publish")
        status = refusal(lambda: publish(b"\xff", timeout=LIMIT_S))
    assert status == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST", False)
