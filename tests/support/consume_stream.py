"""One Consume stream on a simulated broker."""

import asyncio
from typing import Any

from ottla.cluster.listeners.grpc.handlers.messaging.consume import GrpcConsume
from ottla.cluster.node.broker import Broker
from ottla.v1 import messaging_pb2 as pb
from tests.support.callers import ANYBODY

TOPIC, PUBLISHED, DELIVERED, VALUE_BYTES = "single", 50, 10, 1000


async def consume(broker: Broker, group: str, line: Any) -> int:
    wanted = pb.Subscription(group=group, topics=[TOPIC], max_outstanding_records=DELIVERED, text=True)
    line.say(pb.ConsumeRequest(subscribe=wanted))
    listener = GrpcConsume(
        broker.messaging.deliveries, broker.admin, broker.authorizer, broker.environment.counters.traffic
    )
    async with asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(listener.serve(ANYBODY, line))
        while not (records := (await line.hear()).records):
            pass
        serving.cancel()
    return len(records)
