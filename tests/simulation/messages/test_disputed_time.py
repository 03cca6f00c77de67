"""A client is not blamed for a timestamp that a node has chosen."""

from unittest.mock import patch

import grpc.aio
import pytest

from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import FOLLOWER, running
from tests.simulation.messages.readers import snapshot, stub_of

pytestmark = pytest.mark.virtual_time

DAY_MS = 86_400_000


async def send(stub, method, cursor, record):
    request = pb.PublishRequest(topic=TOPIC, partition=0, records=[record])
    try:
        if method == "PublishAtomic":
            await stub.PublishAtomic(pb.PublishAtomicRequest(publishes=[request], request_id="id"), timeout=20)
            return "OK"
        request.request_id = "id"
        if method == "StreamPublish":
            stream = stub.StreamPublish()
            await stream.write(pb.StreamPublishRequest(publish=request))
            await stream.read()
        elif method == "PublishConditional":
            await stub.PublishConditional(pb.PublishConditionalRequest(publish=request, cursor=cursor), timeout=20)
        else:
            await stub.Publish(request, timeout=20)
    except grpc.aio.AioRpcError as error:
        return error.code().name
    return "OK"


@pytest.mark.parametrize("method", ["Publish", "StreamPublish", "PublishConditional", "PublishAtomic"])
async def test_a_request_can_be_repeated_if_the_leader_refuses_the_time_of_another_node(method):
    async with running() as cluster:
        stub, cursor = stub_of(cluster, FOLLOWER), (await snapshot(cluster, FOLLOWER)).cursor
        late = Record(key=b"k", timestamp_ms=cluster.wall_ms() + DAY_MS)
        assert await send(stub, method, cursor, late) == "INVALID_ARGUMENT"
        clock = cluster.broker(FOLLOWER).clock
        with patch.object(clock._corrected_time, "read", lambda wall_ms, _now_ms: wall_ms + DAY_MS):
            clock._correct_time(clock.shown_ms())
            assert await send(stub, method, cursor, Record(key=b"k")) == "UNAVAILABLE"
        clock._correct_time(clock.shown_ms())
        assert await send(stub, method, cursor, Record(key=b"k")) == "OK"
