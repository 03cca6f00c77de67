"""Invalid arguments are rejected at the call and do not affect other records."""

import asyncio
from typing import Any

import pytest

from ottla import Consumer, Producer
from ottla.client.batches import PartitionQueue
from ottla.client.errors import ClientError
from ottla.client.unreported_failures import UnreportedFailures

NOWHERE = "127.0.0.1:1"
BATCH_BYTES = 1 << 20


@pytest.mark.parametrize(
    ("record", "says"),
    [
        ({"value": "text"}, "the value 'text' is str, not bytes or None; use encode"),
        ({"value": 5}, "the value 5 is int, not bytes or None"),
        ({"value": b"", "key": "k"}, "the key 'k' is str, not bytes or None; use encode"),
        ({"value": b"", "headers": {"a": b"b"}}, "the header 'a' is not a pair of a name"),
        ({"value": b"", "headers": [(b"a", b"b")]}, "is not a pair of a name"),
        ({"value": b"", "headers": [("a", "b")]}, "the value of the header a: 'b' is str"),
    ],
)
async def test_non_bytes_input_is_rejected_before_it_is_buffered(record: dict[str, Any], says: str) -> None:
    with pytest.raises(TypeError, match=says):
        await Producer(NOWHERE).send("orders", **record)


def test_an_encoding_error_leaves_no_empty_batch() -> None:
    """The next record would join the empty batch, and only a new batch wakes the sender."""
    wrong: Any = [("a", 5)]

    async def queued() -> None:
        queue = PartitionQueue("orders", 0, UnreportedFailures())
        for batches in range(2):
            with pytest.raises(TypeError):
                queue.append(0.0, BATCH_BYTES, 3, 1, None, b"bad", wrong)
            assert len(queue.waiting) == batches
            queue.append(0.0, BATCH_BYTES, 4, 1, None, b"good", ())
        (batch,) = queue.waiting
        assert batch.count == 2

    asyncio.run(queued())


@pytest.mark.parametrize(
    ("settings", "says"),
    [
        ({"acks": "1"}, "acks='1' is invalid; use one of all, leader, none"),
        ({"compression": "zip"}, "compression='zip' is invalid; use one of none, gzip, "),
    ],
)
async def test_a_producers_settings_are_named(settings: Any, says: str) -> None:
    with pytest.raises(ClientError, match=says):
        Producer(NOWHERE, **settings)


def test_a_consumers_reset_is_named() -> None:
    wrong: Any = "none"

    async def made() -> None:
        says = "auto_offset_reset='none' is invalid; use one of earliest, latest, error"
        with pytest.raises(ClientError, match=says):
            Consumer(NOWHERE, auto_offset_reset=wrong)

    asyncio.run(made())
