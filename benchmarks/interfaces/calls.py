"""The cases of the messaging API, as a program calls it with generated stubs or over HTTP, at the first node."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import httpx
from google.protobuf import json_format

from benchmarks.interfaces.trial import PARTITIONS, Trial, new_name
from ottla.common.concurrency import run_until_first_ends
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

SERVICE = "/ottla.v1.MessagingService/"
BATCH = 100
TIMEOUT_S = 60

Call = Callable[[str, Any], Awaitable[Any]]
"""Takes the name of a unary method and its request."""


@asynccontextmanager
async def _stub(trial: Trial) -> AsyncIterator[Any]:
    async with trial.cluster.admin_channel(trial.cluster.nodes[0]) as channel:
        yield MessagingServiceStub(channel)


def _http(trial: Trial) -> httpx.AsyncClient:
    return httpx.AsyncClient(base_url=trial.cluster.nodes[0].http_url, timeout=TIMEOUT_S, trust_env=False)


@asynccontextmanager
async def _caller(trial: Trial, *, over_http: bool) -> AsyncIterator[Call]:
    async with _stub(trial) as stub, _http(trial) as client:

        async def post(method: str, request: Any) -> Any:
            response = await client.post(SERVICE + method, json=json_format.MessageToDict(request))
            return json_format.Parse(response.raise_for_status().text, getattr(pb, f"{method}Response")())

        yield post if over_http else lambda method, request: getattr(stub, method)(request, timeout=TIMEOUT_S)


def _request(trial: Trial, topic: str, keys: list[bytes], **fields: Any) -> pb.PublishRequest:
    return pb.PublishRequest(topic=topic, records=[Record(key=key, value=trial.value) for key in keys], **fields)


async def publish(
    trial: Trial, *, over_http: bool = False, batch: int = 1, callers: int = 1, delay_ms: int = 0
) -> None:
    """Let each caller publish one request after another."""
    topic, keys = await asyncio.to_thread(trial.new_topic), trial.new_keys()
    starts = iter(range(0, trial.count, batch))
    async with _caller(trial, over_http=over_http) as call:

        async def publish_in_turn() -> None:
            for start in starts:
                part = keys[start : start + batch]
                await call("Publish", _request(trial, topic, part, delay_ms=delay_ms, request_id=new_name()))

        await call("Publish", _request(trial, topic, keys[:1], delay_ms=delay_ms))
        with trial.timed():
            await asyncio.gather(*(publish_in_turn() for _ in range(callers)))


async def publish_atomic(trial: Trial, *, over_http: bool = False) -> None:
    """Write each pair of records to two topics."""
    topics = [await asyncio.to_thread(trial.new_topic) for _ in range(2)]
    async with _caller(trial, over_http=over_http) as call:

        async def write(key: bytes) -> None:
            publishes = [_request(trial, topic, [key]) for topic in topics]
            await call("PublishAtomic", pb.PublishAtomicRequest(publishes=publishes, request_id=new_name()))

        await write(b"warm-up")
        with trial.timed():
            for key in trial.new_keys()[::2]:
                await write(key)


async def publish_conditional(trial: Trial, *, over_http: bool = False) -> None:
    """Write one new key after another, with the cursor of the empty topic."""
    topic = await asyncio.to_thread(trial.new_topic)
    async with _stub(trial) as stub, _caller(trial, over_http=over_http) as call:
        *_, last = [each async for each in stub.Read(pb.ReadRequest(topic=topic, stop_when_caught_up=True))]
        with trial.timed():
            for key in trial.new_keys():
                publish = _request(trial, topic, [key], request_id=new_name())
                await call("PublishConditional", pb.PublishConditionalRequest(publish=publish, cursor=last.cursor))


async def get(trial: Trial, *, over_http: bool = False) -> None:
    """Read one key after another. The time begins when the partitions have their indexes."""
    async with _caller(trial, over_http=over_http) as call:
        for partition in range(PARTITIONS):
            await call("Get", pb.GetRequest(topic=trial.filled, key=b"warm-up", partition=partition))
        with trial.timed():
            for key in trial.new_keys():
                assert (await call("Get", pb.GetRequest(topic=trial.filled, key=key))).HasField("record")


async def change_with_job(trial: Trial, *, over_http: bool = False) -> None:
    """Read one new key after another, and write it together with a job."""
    topic, jobs = [await asyncio.to_thread(trial.new_topic) for _ in range(2)]
    async with _caller(trial, over_http=over_http) as call:

        async def change(key: bytes) -> None:
            cursor = (await call("Get", pb.GetRequest(topic=topic, key=key))).cursor
            publish, job = _request(trial, topic, [key]), _request(trial, jobs, [key])
            request = pb.PublishAtomicConditionalRequest(
                publish=publish, cursor=cursor, others=[job], request_id=new_name()
            )
            await call("PublishAtomicConditional", request)

        await change(b"warm-up")
        with trial.timed():
            for key in trial.new_keys():
                await change(key)


async def pull(trial: Trial, *, over_http: bool = False, batch: int = 1, workers: int = 1) -> None:
    """Let each worker take jobs and acknowledge them. The time begins after the first job."""
    request = pb.PullRequest(group=new_name(), topics=[trial.filled], max_records=1, max_wait_ms=10_000)
    done = 0
    async with _caller(trial, over_http=over_http) as call:

        async def work() -> int:
            ack_ids = [job.ack_id for job in (await call("Pull", request)).records]
            await call("Acknowledge", pb.AcknowledgeRequest(group=request.group, ack=ack_ids))
            return len(ack_ids)

        async def work_in_turn() -> None:
            nonlocal done
            while done < trial.count:
                count = await work()
                done += count

        await work()
        request.max_records = batch
        with trial.timed():
            # The other workers may be waiting for jobs that will never come.
            await run_until_first_ends(*(work_in_turn() for _ in range(workers)))
        trial.count = done


async def consume(trial: Trial) -> None:
    """Acknowledge the records of each response. The time begins with the first response."""
    async with _stub(trial) as stub:
        stream, left = stub.Consume(), trial.count
        await stream.write(pb.ConsumeRequest(subscribe=pb.Subscription(group=new_name(), topics=[trial.filled])))
        while not (response := await stream.read()).records:
            pass
        with trial.timed():
            while (left := left - len(response.records)) > 0:
                if response.records:
                    await stream.write(pb.ConsumeRequest(ack=[record.ack_id for record in response.records]))
                response = await stream.read()
        stream.cancel()


async def read(trial: Trial) -> None:
    """Read a topic from its beginning."""
    async with _stub(trial) as stub:
        stream, left = stub.Read(pb.ReadRequest(topic=trial.filled)), trial.count
        with trial.timed():
            while left > 0:
                left -= len((await stream.read()).records)
        stream.cancel()


async def read_over_http(trial: Trial) -> None:
    """Do the same as `read`, with server-sent events."""
    left = trial.count
    async with _http(trial) as client:
        with trial.timed():
            async with client.stream("GET", SERVICE + "Read", params={"topic": trial.filled}) as response:
                async for line in response.raise_for_status().aiter_lines():
                    if line.startswith("data:") and (left := left - len(json.loads(line[5:])["records"])) <= 0:
                        break


async def search(trial: Trial) -> None:
    """Let the console search the whole topic for a text that no record has."""
    async with _http(trial) as client:
        path = f"/api/v1/topics/{trial.filled}/messages"
        (await client.get(path, params={"limit": 1})).raise_for_status()
        with trial.timed():
            (await client.get(path, params={"text": "no such text"})).raise_for_status()
