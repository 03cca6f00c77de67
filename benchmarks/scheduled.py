"""Measures the calls about scheduled records while many wait: `python -m benchmarks.scheduled`. It needs five minutes.

Each waiting record is a request of its own. One caller makes the calls in turn, so that they meet the same machine.
"""

import argparse
import asyncio
import statistics
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Awaitable, Iterator
from pathlib import Path

import grpc.aio

from benchmarks.against import ROOT, Version
from benchmarks.compare import progress
from ottla.client.admin import Admin
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

TOPIC, PARTITIONS = "timers", 6
DAY_MS = 86_400_000
CALLS, PAGES = 200, 5
VALUE = bytes(100)


class Timings:
    """The seconds that each kind of call has taken."""

    def __init__(self) -> None:
        self.by_call: dict[str, list[float]] = defaultdict(list)

    async def measure[T](self, name: str, call: Awaitable[T]) -> T:
        """Return the result of a call."""
        began_s = time.perf_counter()
        result = await call
        self.by_call[name].append(time.perf_counter() - began_s)
        return result


def _publish(number: int, delay_ms: int) -> pb.PublishRequest:
    records = [Record(key=b"%d" % number, value=VALUE)]
    return pb.PublishRequest(topic=TOPIC, records=records, request_id=uuid.uuid4().hex, delay_ms=delay_ms)


async def measure(address: str, waiting: int) -> Timings:
    """Fill a new topic, and time each call."""

    def requests() -> Iterator[pb.StreamPublishRequest]:
        for number in range(waiting):
            if not number % 25_000:
                progress(f"{number:,} records wait")
            yield pb.StreamPublishRequest(publish=_publish(number, DAY_MS))

    timings = Timings()
    options = [("grpc.enable_http_proxy", 0)]
    async with Admin(address) as admin, grpc.aio.insecure_channel(address, options) as channel:
        stub = MessagingServiceStub(channel)
        await admin.create_topic(TOPIC, partitions=PARTITIONS)
        async for _ in stub.StreamPublish(requests()):
            pass
        for number in range(CALLS):
            await timings.measure("`Publish`", stub.Publish(_publish(number, 0)))
            schedule = pb.ScheduleRequest(topic=TOPIC, name=f"n{number}", record=Record(value=VALUE), delay_ms=DAY_MS)
            await timings.measure("`Schedule`", stub.Schedule(schedule))
            cancel = pb.CancelScheduledRequest(topic=TOPIC, name=schedule.name)
            await timings.measure("`CancelScheduled` of a name", stub.CancelScheduled(cancel))
        token = ""
        for number in range(PAGES):
            page = await timings.measure("a page of 100", admin.list_scheduled(TOPIC, page_token=token))
            token = page.next_page_token
            await timings.measure("a page of 500", admin.list_scheduled(TOPIC, page_size=500, page_token=token))
            await timings.measure("the page of a key", admin.list_scheduled(TOPIC, key=b"%d" % (waiting - 1 - number)))
            for record in page.records[: CALLS // PAGES]:
                cancel = pb.CancelScheduledRequest(topic=TOPIC, id=record.id)
                await timings.measure("`CancelScheduled` of an id", stub.CancelScheduled(cancel))
        await timings.measure("`CountScheduled`", admin.count_scheduled())
        answer = await timings.measure("`CancelScheduled` of all", admin.cancel_scheduled(TOPIC, all_=True))
        if answer.cancelled != waiting - CALLS:
            raise SystemExit(f"{answer.cancelled} records were cancelled instead of {waiting - CALLS}")
    return timings


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--waiting", type=int, default=250_000, help="the records that wait; at least 1,000")
    waiting = max(parser.parse_args().waiting, 1000)
    with tempfile.TemporaryDirectory() as folder, Version(ROOT).running(Path(folder) / "cluster") as (nodes, _):
        timings = asyncio.run(measure(nodes[0]["grpc"], waiting))
    print("| call | median ms | longest ms |\n| --- | --: | --: |")
    for name, seconds in timings.by_call.items():
        print(f"| {name} | {1000 * statistics.median(seconds):,.1f} | {1000 * max(seconds):,.1f} |")


if __name__ == "__main__":
    main()
