"""Kafka requests with thousands of entries yield to other tasks."""

import asyncio
import random
from collections.abc import Awaitable, Iterable
from typing import Any
from uuid import UUID

import pytest

from ottla.cluster.client_traffic import ClientTraffic
from ottla.cluster.counters import TrafficCounters
from ottla.cluster.event_loop import yield_budget
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.kafka.apis.configs import KafkaConfigs
from ottla.cluster.listeners.kafka.apis.fetch import KafkaFetch
from ottla.cluster.listeners.kafka.apis.group_admin import KafkaGroupAdmin
from ottla.cluster.listeners.kafka.apis.group_offsets import KafkaGroupOffsets
from ottla.cluster.listeners.kafka.apis.offsets import KafkaOffsets
from ottla.cluster.listeners.kafka.apis.scram_users import KafkaScramUsers
from ottla.cluster.listeners.kafka.apis.topics import KafkaTopics
from ottla.cluster.listeners.kafka.fetch_sessions import FetchSessions
from ottla.cluster.listeners.kafka.racks import Racks
from ottla.cluster.listeners.kafka.request import Client, KafkaApi, serve
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.services.fetch import Fetched, FetchPosition
from ottla.cluster.services.scram_users import ScramUserService
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.kraft.metadata_cache import MetadataCache
from ottla.wire.codec import encode
from ottla.wire.headers import RequestHeader
from ottla.wire.messages.alter_configs import AlterConfigsRequest, AlterConfigsResource
from ottla.wire.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from ottla.wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from ottla.wire.messages.delete_groups import DeleteGroupsRequest
from ottla.wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from ottla.wire.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest, UserName
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberIdentity
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
)
from ottla.wire.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from ottla.wire.schema import Request, Response
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

VERSION = 5
MANY = 10
CLIENT = Client(ANYBODY, VERSION)


@pytest.mark.parametrize(
    ("members", "turns"), [(1, ["answer"]), (10_000, ["somebody else", "answer", "somebody else"])]
)
def test_a_large_request_yields_to_other_tasks(monkeypatch: pytest.MonkeyPatch, members: int, turns: list[str]) -> None:
    # Every pause yields, however fast the machine is.
    monkeypatch.setattr("ottla.cluster.event_loop.yield_budget.HELD_S", -1)
    wanted = tuple(MemberIdentity(member_id=f"m{each}") for each in range(members))
    frame = memoryview(encode(LeaveGroupRequest(group_id="g", members=wanted), VERSION, True))
    header = RequestHeader(LeaveGroupRequest.API_KEY, VERSION, 1, "c", 0)
    seen: list[str] = []

    async def answer(_client: Client, request: Request) -> Response:
        assert isinstance(request, LeaveGroupRequest)
        assert request.members == wanted
        seen.append("answer")
        asyncio.get_running_loop().call_soon(seen.append, "somebody else")
        return LeaveGroupResponse()

    async def run() -> None:
        asyncio.get_running_loop().call_soon(seen.append, "somebody else")
        await serve(KafkaApi(LeaveGroupRequest, answer), CLIENT, header, frame)
        assert seen == turns

    asyncio.run(run())


class Refuses:
    """A stub for all services. It never suspends, so it gives no other task a turn."""

    def __init__(self) -> None:
        self.clients = ClientTraffic()

    async def change(self, _caller: object, _request: object, _seconds: float, **_options: bool) -> object:
        raise InvalidRequestError("no")

    async def delete(self, _caller: object, _group_id: str) -> None:
        raise InvalidRequestError("no")

    def find(self, *_asked: object) -> object:
        raise InvalidRequestError("no")

    async def fetch(self, _caller: object, wanted: Iterable[FetchPosition], **_limits: object) -> list[Fetched]:
        return [Fetched(each.topic, each.partition, InvalidRequestError("no")) for each in wanted]

    def answered(self, *_result: object) -> None:
        pass

    async def commit(self, _caller: object, _request: object) -> OffsetCommitResponse:
        return OffsetCommitResponse()

    async def catch_up(self) -> bool:
        return True

    def current_image(self) -> MetadataImage:
        return EMPTY_IMAGE

    @property
    def image(self) -> MetadataImage:
        return EMPTY_IMAGE


def _enlarging(handler: Any) -> Awaitable[object]:
    topics = tuple(CreatePartitionsTopic(name=f"t{each}", count=3) for each in range(MANY))
    return KafkaTopics(handler).create_partitions(CLIENT, CreatePartitionsRequest(topics=topics))


def _deleting(handler: Any) -> Awaitable[object]:
    names = tuple(f"g{each}" for each in range(MANY))
    return KafkaGroupAdmin(handler, handler, handler, handler).delete(CLIENT, DeleteGroupsRequest(groups_names=names))


def _setting(handler: Any) -> Awaitable[object]:
    wanted = tuple(AlterConfigsResource(resource_type=99, resource_name=f"t{each}") for each in range(MANY))
    return KafkaConfigs(handler, 1, {}, TrafficCounters()).alter(CLIENT, AlterConfigsRequest(resources=wanted))


def _looking_up(handler: Any) -> Awaitable[object]:
    partitions = tuple(OffsetForLeaderPartition(partition=each) for each in range(MANY))
    topics = (OffsetForLeaderTopic(topic="t", partitions=partitions),)
    return KafkaOffsets(handler, handler, handler).for_leader_epoch(CLIENT, OffsetForLeaderEpochRequest(topics=topics))


def _reading(handler: Any) -> Awaitable[object]:
    fetch = KafkaFetch(
        handler,
        FetchSessions(random.Random(1), SetClock()),
        MetadataCache(),
        Racks(1, MetadataCache(), {}),
        ClientQuotas(MetadataCache(), SetClock()),
        SendBudget(1 << 20),
    )
    partitions = tuple(FetchPartition(partition=each, fetch_offset=0, partition_max_bytes=1) for each in range(MANY))
    request = FetchRequest(
        max_wait_ms=0,
        min_bytes=1,
        session_id=0,
        session_epoch=-1,
        topics=(FetchTopic(topic="t", partitions=partitions),),
    )
    return fetch.answer(CLIENT, request, lambda _seconds: None)


def _creating(handler: Any) -> Awaitable[object]:
    topics = tuple(CreatableTopic(name=f"t{each}", num_partitions=0) for each in range(MANY))
    return KafkaTopics(handler).create(CLIENT, CreateTopicsRequest(topics=topics))


def _deleting_topics(handler: Any) -> Awaitable[object]:
    topics = tuple(DeleteTopicState(topic_id=UUID(int=each + 1)) for each in range(MANY))
    client = CLIENT._replace(api_version=6)
    return KafkaTopics(handler).delete(client, DeleteTopicsRequest(topics=topics))


def _committing(handler: Any) -> Awaitable[object]:
    partitions = (OffsetCommitRequestPartition(),) * MANY
    topics = (OffsetCommitRequestTopic(topic_id=UUID(int=1), partitions=partitions),)
    client = CLIENT._replace(api_version=10)
    return KafkaGroupOffsets(handler, MetadataCache()).commit(client, OffsetCommitRequest(group_id="g", topics=topics))


def _looking_for_users(handler: Any) -> Awaitable[object]:
    users = tuple(UserName(name=f"u{each}") for each in range(MANY))
    return KafkaScramUsers(ScramUserService(handler, AllowAll())).describe_users(
        CLIENT, DescribeUserScramCredentialsRequest(users=users)
    )


@pytest.mark.parametrize(
    ("ask", "times"),
    [
        (_enlarging, 1),
        (_deleting, 1),
        (_setting, 1),
        (_looking_up, 1),
        (_reading, 6),
        (_creating, 1),
        (_deleting_topics, 2),
        (_committing, 1),
        (_looking_for_users, 2),
    ],
)
def test_rejecting_many_items_yields_to_other_tasks(ask: Any, times: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every item uses up the yield budget. times: the number of passes over each item. The count is exact, so that an
    extra yield in one place cannot hide a missing one in another.
    """
    monkeypatch.setattr(yield_budget, "HELD_S", -1.0)
    turns = 0

    async def somebody_else() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    async def run() -> None:
        other = asyncio.create_task(somebody_else())
        await ask(Refuses())
        other.cancel()

    asyncio.run(run())
    assert turns // MANY == times
