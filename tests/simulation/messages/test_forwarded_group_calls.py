"""Every node accepts DescribeGroups, DeleteGroups and DeleteOffsets."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import Mock

import pytest

from ottla.cluster.node.broker import Broker
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.cluster.security.authorization.requirements import GROUP
from ottla.cluster.security.caller import ANONYMOUS
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import until
from ottla.v1 import common_pb2
from ottla.v1 import groups_pb2 as pb
from ottla.v1.groups_pb2_grpc import GroupServiceStub
from tests.simulation.brokers import TOPIC
from tests.support.small_cluster import SETTLE_S, small_cluster

pytestmark = pytest.mark.virtual_time

DELETE_OFFSETS = pb.DeleteOffsetsRequest(group_id="a", partitions=[common_pb2.TopicPartition(topic=TOPIC)])


@asynccontextmanager
async def two_groups() -> AsyncIterator[tuple[Broker, Any]]:
    """Yield the coordinator of the groups a and b, and a client of another node."""
    cluster = await small_cluster(1)
    await until(lambda: any(broker.coordinators.has("a") for broker in cluster.brokers()), SETTLE_S, "a coordinator")
    other, _, coordinator = sorted(cluster.brokers(), key=lambda broker: broker.coordinators.has("a"))
    channels: Any = SimChannels(cluster)
    stubs: Any = [GroupServiceStub(channels.open(f"node{broker.node_id}:9190")) for broker in (coordinator, other)]
    for name in "ab":
        commit = pb.CommitOffsetsRequest(group_id=name, offsets=[pb.OffsetToCommit(topic=TOPIC)])
        while code := (await stubs[0].CommitOffsets(commit)).offsets[0].error.code:
            assert code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    yield coordinator, stubs[1]
    await cluster.stop()


async def error_codes(stub: Any) -> list[int]:
    return [
        (await stub.DescribeGroups(pb.DescribeGroupsRequest(group_ids=["a"]))).groups[0].error.code,
        (await stub.DeleteOffsets(DELETE_OFFSETS)).error.code,
        (await stub.DeleteGroups(pb.DeleteGroupsRequest(group_ids=["b"]))).groups[0].error.code,
    ]


async def test_another_node_returns_the_results_of_the_coordinator() -> None:
    async with two_groups() as (_, stub):
        described = await stub.DescribeGroups(pb.DescribeGroupsRequest(group_ids=["b", "unknown", "a"]))
        assert [(group.group_id, group.error.code) for group in described.groups] == [
            ("b", 0),
            ("unknown", ErrorCode.GROUP_ID_NOT_FOUND),
            ("a", 0),
        ]
        assert await error_codes(stub) == [0, 0, 0]
        assert (await error_codes(stub))[2] == ErrorCode.GROUP_ID_NOT_FOUND


async def test_the_coordinator_checks_the_rights_of_the_client(monkeypatch: pytest.MonkeyPatch) -> None:
    async with two_groups() as (coordinator, stub):
        authorize = Mock(side_effect=AuthorizationError(GROUP, "denied"))
        monkeypatch.setattr(coordinator.groups, "_authorize", authorize)
        assert await error_codes(stub) == [ErrorCode.GROUP_AUTHORIZATION_FAILED] * 3
        assert {call.args[0].principal for call in authorize.call_args_list} == {ANONYMOUS}


async def test_the_client_must_call_a_coordinator_itself_if_forwarding_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    async with two_groups() as (coordinator, stub):
        refusal = InvalidRequestError("refused")
        monkeypatch.setattr(coordinator.group_admin, "handle_rpc", Mock(side_effect=refusal))
        assert await error_codes(stub) == [ErrorCode.NOT_COORDINATOR] * 3
