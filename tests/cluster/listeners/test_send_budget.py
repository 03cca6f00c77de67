"""Unread responses, over all connections."""

import asyncio
import random
from typing import Any

from ottla.cluster.listeners.kafka.apis.fetch import MAX_RESPONSE_BYTES, KafkaFetch
from ottla.cluster.listeners.kafka.budget import SendBudget
from ottla.cluster.listeners.kafka.fetch_sessions import FetchSessions
from ottla.cluster.listeners.kafka.racks import Racks
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.services.quota_buckets import ClientQuotas
from ottla.kraft.metadata_cache import MetadataCache
from ottla.wire.messages.fetch import FetchRequest
from tests.callers import ANYBODY
from tests.clocks import SetClock


def test_the_free_budget_is_the_unused_part_and_never_negative() -> None:
    budget = SendBudget(100)
    budget.update("a", 70)
    budget.update("b", 20)
    assert budget.room_bytes == 10
    budget.update("a", 90)
    assert budget.room_bytes == 0
    budget.update("a", 0)
    budget.update("a", 0)
    assert budget.room_bytes == 80


def test_a_fetch_is_limited_to_the_free_budget() -> None:
    given: list[int] = []

    class Handler:
        async def fetch(self, *_asked: object, max_bytes: int, **_: object) -> list[Any]:
            given.append(max_bytes)
            return []

    handler: Any = Handler()
    budget = SendBudget(2 * MAX_RESPONSE_BYTES)
    fetch = KafkaFetch(
        handler,
        FetchSessions(random.Random(1), SetClock()),
        MetadataCache(),
        Racks(1, MetadataCache(), {}),
        ClientQuotas(MetadataCache(), SetClock()),
        budget,
    )
    client = Client(ANYBODY, 4)
    request = FetchRequest(max_bytes=2**31 - 1)
    for held in (0, 2 * MAX_RESPONSE_BYTES - 1, 2 * MAX_RESPONSE_BYTES):
        budget.update("slow", held)
        asyncio.run(fetch.answer(client, request, lambda _: None))
    assert given == [MAX_RESPONSE_BYTES, 1, 0]
