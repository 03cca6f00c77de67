"""Records that cannot be copied to the retry log or the dead letters."""

import asyncio
from collections.abc import Awaitable

import pytest

from ottla import App, DeadLetter, Exponential, Message, Retry
from ottla.client.errors import BrokerError
from ottla.errors import ErrorCode
from ottla.retries import action_writer
from ottla.retries.ports import NewRecord
from ottla.testing import TestApp
from ottla.testing.memory_cluster import MemoryCluster
from ottla.v1 import common_pb2


@pytest.mark.parametrize("topic", ["billing.orders.retry-log", "billing.dead-letters"])
@pytest.mark.parametrize("at_once", [True, False])
def test_only_the_key_of_a_record_that_cannot_be_copied_waits(
    topic: str, at_once: bool, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """at_once: the client rejects the copy. Otherwise a node rejects it later."""
    send, refuses, calls = MemoryCluster.send, [True], list[bytes | None]()

    async def refuse() -> int:
        code = common_pb2.ErrorCode.ValueType(ErrorCode.MESSAGE_TOO_LARGE.value)
        raise BrokerError(common_pb2.Error(code=code, message="a record is larger than the limit"))

    async def limited(cluster: MemoryCluster, to: str, partition: int, record: NewRecord) -> Awaitable[int]:
        if to == topic and record.value == b"large" and refuses[0]:
            cluster.moves += 1
            return await refuse() if at_once else refuse()
        return await send(cluster, to, partition, record)

    monkeypatch.setattr(MemoryCluster, "send", limited)
    monkeypatch.setattr(action_writer, "REFUSED_PAUSE_S", 0.05)
    app = App("billing")

    @app.listen("orders", retry=Retry(attempts=2, backoff=Exponential("1h", "1h")))
    async def handle(message: Message) -> None:
        calls.append(message.key)
        if message.value == b"large":
            raise DeadLetter("no") if topic == "billing.dead-letters" else ConnectionError("later")

    with TestApp(app) as test:
        test.send("orders", [("ann", "large"), ("ann", "next"), *((f"customer {n}", "small") for n in range(20))])
        test.advance("1s")
        assert len(calls) == 21
        assert ("so its key waits" if topic == "billing.dead-letters" else "so it stays in memory") in caplog.text
        assert "a record is larger than the limit" in caplog.text
        refuses[0] = False
        test.run(asyncio.sleep(0.2))
        test.settle()
        assert b"large" in [each.value for each in test.read("billing.dead-letters")]
    assert calls[-1] == b"ann"
    assert calls.count(b"ann") == (2 if topic == "billing.dead-letters" else 3)
