"""Large changes go to the controller in chunks and return one result."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock

import pytest

from ottla.cluster.event_loop import yield_budget
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.request_splitting import ITEMS_PER_REQUEST
from ottla.common.interleaving import INTERLEAVING
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.metadata.replies import CreatedTopic, Done, Reply, TopicsCreated
from ottla.kraft.metadata.requests import ControllerRequest, CreatePartitions, CreateTopics, ElectLeaders, NewTopic
from ottla.simulator.loop import simulate
from tests.support.callers import ANYBODY
from tests.support.dispatchers import NO_QUOTAS


class Controller:
    """Accepts every topic, and records the number of topics in each request."""

    def __init__(self) -> None:
        self.asked: list[int] = []

    async def call(self, request: ControllerRequest, _timeout_s: float) -> Reply:
        if not isinstance(request, CreateTopics):
            self.asked.append(1)
            return Done()
        self.asked.append(len(request.topics))
        assert request.validate_only
        return TopicsCreated(topics=tuple(CreatedTopic(name=each.name) for each in request.topics))


def change(request: ControllerRequest) -> tuple[Reply, list[int]]:
    controller = Controller()
    parts: Any = (1, controller, lambda: EMPTY_IMAGE, {}, lambda: True, None)
    admin = AdminService(*parts, NO_QUOTAS, authorizer=AllowAll(), check_store=AsyncMock())
    return simulate(admin.change(ANYBODY, request, None)), controller.asked


def topics(count: int, partitions: int = 1) -> CreateTopics:
    names = [f"t{number}" for number in range(count)]
    wanted = tuple(NewTopic(name=name, partitions=partitions) for name in names)
    return CreateTopics(topics=wanted, validate_only=True)


def test_many_topics_are_created_in_chunks_and_reported_in_order() -> None:
    reply, asked = change(topics(2 * ITEMS_PER_REQUEST + 1))
    assert asked == [ITEMS_PER_REQUEST, ITEMS_PER_REQUEST, 1]
    assert isinstance(reply, TopicsCreated)
    assert [each.name for each in reply.topics] == [f"t{n}" for n in range(2 * ITEMS_PER_REQUEST + 1)]


def test_small_and_non_list_requests_are_not_split() -> None:
    requests = (topics(ITEMS_PER_REQUEST), topics(0), ElectLeaders(), CreatePartitions(topic="t", total_count=9))
    assert [change(each)[1] for each in requests] == [[ITEMS_PER_REQUEST], [0], [1], [1]]


def test_a_split_request_yields_between_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """A rejected chunk writes nothing to the log, so the request would otherwise never suspend."""
    monkeypatch.setattr(yield_budget, "HELD_S", -1.0)
    turns = 0
    asked_at: list[int] = []

    class NotesTurns(Controller):
        async def call(self, request: ControllerRequest, timeout_s: float) -> Reply:
            asked_at.append(turns)
            return await super().call(request, timeout_s)

    async def somebody_else() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    async def run() -> None:
        INTERLEAVING.set(None)
        other = asyncio.create_task(somebody_else())
        early: Any = NotesTurns()
        nothing: Any = None
        admin = AdminService(
            1, early, nothing, {}, nothing, nothing, NO_QUOTAS, authorizer=AllowAll(), check_store=AsyncMock()
        )
        await admin.change(ANYBODY, topics(10 * ITEMS_PER_REQUEST), None)
        other.cancel()

    simulate(run())
    assert len(asked_at) == 10
    assert asked_at == sorted(set(asked_at))


def test_a_request_makes_no_more_partitions_than_one_topic_may_have() -> None:
    """Otherwise a few bytes could request millions of partitions. Kafka has the same limit for a whole request."""
    assert change(topics(10, partitions=1000))[1] == [10]
    with pytest.raises(PolicyViolationError, match="11000 partitions in 11 topics"):
        change(topics(11, partitions=1000))
