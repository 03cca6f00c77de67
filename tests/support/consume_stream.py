"""One Consume stream on a simulated broker."""

import asyncio
from typing import Any

from ottla.cluster.node.broker import Broker
from ottla.v1 import messaging_pb2 as pb
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler

TOPIC, PUBLISHED, DELIVERED, VALUE_BYTES = "single", 50, 10, 1000


async def consume(broker: Broker, group: str, line: Any) -> int:
    wanted = pb.Subscription(group=group, topics=[TOPIC], max_outstanding_records=DELIVERED, text=True)
    line.say(pb.ConsumeRequest(subscribe=wanted))
    listener = consume_handler(broker)
    async with asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(listener.serve(ANYBODY, line))
        while not (records := (await line.hear()).records):
            pass
        serving.cancel()
    return len(records)
