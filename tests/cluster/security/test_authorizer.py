"""Every handler authorizes the caller before it responds or acts."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.peers.rpc import PeerRpc
from ottla.cluster.security.authorizer import CLUSTER, AuthorizationError, Operation, Resource, ResourceKind
from ottla.cluster.security.caller import Caller
from ottla.cluster.security.rights import rights_for
from ottla.cluster.services.admin import AdminService, ProducerIdManager
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.cluster.services.delete_records import DeleteRecordsService
from ottla.cluster.services.fetch import FetchPosition, FetchService
from ottla.cluster.services.groups import GroupService
from ottla.cluster.services.offsets import OffsetQuery, OffsetService
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, ProduceService
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.requests import (
    AlterClientQuotas,
    AlterConfigs,
    AlterPartitionReassignments,
    ConfigChange,
    ControllerRequest,
    CreatePartitions,
    CreateTopics,
    DeleteTopics,
    ElectLeaders,
    NewTopic,
    ReadIndex,
    UnregisterBrokerRequest,
    UpdateMetadataLevel,
)
from ottla.wire.messages.heartbeat import HeartbeatRequest
from tests.callers import ANYBODY
from tests.clocks import SetClock
from tests.storage.batches import batch

TOPIC = Resource(ResourceKind.TOPIC, "t")
GROUP = Resource(ResourceKind.GROUP, "g")


class Nobody:
    """Lets nobody do anything, and keeps what was asked."""

    def __init__(self) -> None:
        self.asked: list[tuple[Operation, Resource]] = []

    def authorize(self, caller: Caller, operation: Operation, resource: Resource) -> None:
        self.asked.append((operation, resource))
        raise AuthorizationError(caller, operation, resource)


def partitions(nobody: Nobody) -> ServedPartitions:
    nothing: Any = None
    return ServedPartitions(1, nothing, nothing, nothing, nobody)


async def produce(nobody: Nobody) -> OttlaError | None:
    handler = ProduceService(partitions(nobody), SetClock())
    (result,) = handler.append_records(ANYBODY, [PartitionBatches("t", 0, batch(b"a"))], ACKS_ALL)
    return result.error


async def fetch(nobody: Nobody) -> OttlaError | None:
    found = FetchService(partitions(nobody)).read(ANYBODY, FetchPosition("t", 0, 0, -1, 1), 1)
    return found.error


async def find_offset(nobody: Nobody) -> OttlaError | None:
    handler = OffsetService(partitions(nobody))
    return (await handler.find(ANYBODY, "t", 0, OffsetQuery.LATEST, -1)).error


async def delete_records(nobody: Nobody) -> OttlaError | None:
    return (await DeleteRecordsService(partitions(nobody)).delete(ANYBODY, "t", 0, 1)).error


def _raised(work: Callable[[Nobody], Awaitable[object]]) -> Callable[[Nobody], Awaitable[object]]:
    async def ask(nobody: Nobody) -> OttlaError | None:
        try:
            await work(nobody)
        except OttlaError as error:
            return error
        return None

    return ask


def _change(nobody: Nobody) -> Awaitable[object]:
    nothing: Any = None
    admin = AdminService(1, nothing, nothing, {}, nothing, nothing, nobody)
    return admin.change(ANYBODY, DeleteTopics(names=("t",)), None)


def _producer_id(nobody: Nobody) -> Awaitable[object]:
    nothing: Any = None
    return ProducerIdManager(nothing, nothing, nobody).next(ANYBODY, None)


def _quorum(nobody: Nobody) -> QuorumService:
    nothing: Any = None
    return QuorumService(nothing, nothing, PeerRpc(1, nothing, nothing), nothing, SetClock(), nobody)


def _groups(nobody: Nobody) -> GroupService:
    nothing: Any = None
    return GroupService(nothing, nothing, nothing, SetClock(), nobody, nothing)


def _coordinator(nobody: Nobody) -> Awaitable[object]:
    nothing: Any = None
    return CoordinatorLocator(nothing, nothing, nothing, nobody).coordinator(ANYBODY, "g")


async def _positions(nobody: Nobody) -> object:
    return _groups(nobody).positions(ANYBODY, "g", None)


async def _list_groups(nobody: Nobody) -> object:
    return _groups(nobody).list_all(ANYBODY)


def _heartbeat(nobody: Nobody) -> Awaitable[object]:
    return _groups(nobody).heartbeat(ANYBODY, HeartbeatRequest(group_id="g"))


@pytest.mark.parametrize(
    ("ask", "operation", "resource"),
    [
        (_raised(_coordinator), Operation.DESCRIBE, GROUP),
        (_raised(_positions), Operation.DESCRIBE, GROUP),
        (_raised(_heartbeat), Operation.READ, GROUP),
        (_raised(_list_groups), Operation.DESCRIBE, CLUSTER),
        (_raised(lambda nobody: _groups(nobody).delete(ANYBODY, "g")), Operation.DELETE, GROUP),
        (produce, Operation.WRITE, TOPIC),
        (fetch, Operation.READ, TOPIC),
        (find_offset, Operation.DESCRIBE, TOPIC),
        (delete_records, Operation.DELETE, TOPIC),
        (_raised(_change), Operation.DELETE, TOPIC),
        (_raised(_producer_id), Operation.IDEMPOTENT_WRITE, CLUSTER),
        (_raised(lambda nobody: _quorum(nobody).describe(ANYBODY)), Operation.DESCRIBE, CLUSTER),
        (_raised(lambda nobody: _quorum(nobody).add(ANYBODY, 2)), Operation.ALTER, CLUSTER),
        (_raised(lambda nobody: _quorum(nobody).remove(ANYBODY, 2)), Operation.ALTER, CLUSTER),
        (_raised(lambda nobody: _quorum(nobody).transfer(ANYBODY, 2)), Operation.ALTER, CLUSTER),
    ],
)
def test_an_unauthorized_caller_is_rejected_before_any_lookup(
    ask: Callable[[Nobody], Awaitable[OttlaError | None]], operation: Operation, resource: Resource
) -> None:
    """There is nothing behind these handlers: whatever they looked at first would end in an error of ours."""

    async def run() -> None:
        nobody = Nobody()
        error = await ask(nobody)
        assert isinstance(error, AuthorizationError)
        assert nobody.asked == [(operation, resource)]
        assert not error.retriable
        wanted = {
            ResourceKind.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
            ResourceKind.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
            ResourceKind.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
        }
        assert error.code == wanted[resource.kind]

    asyncio.run(run())


def _configs(kind: ResourceType, name: str) -> AlterConfigs:
    return AlterConfigs(changes=(ConfigChange(resource=ConfigResource(kind, name)),))


@pytest.mark.parametrize(
    ("request_", "expected"),
    [
        (
            CreateTopics(topics=(NewTopic(name="a"), NewTopic(name="b"))),
            [(Operation.CREATE, Resource(ResourceKind.TOPIC, name)) for name in "ab"],
        ),
        (DeleteTopics(names=("t",)), [(Operation.DELETE, TOPIC)]),
        (CreatePartitions(topic="t", total_count=2), [(Operation.ALTER, TOPIC)]),
        (_configs(ResourceType.TOPIC, "t"), [(Operation.ALTER_CONFIGS, TOPIC)]),
        (_configs(ResourceType.GROUP, "g"), [(Operation.ALTER_CONFIGS, Resource(ResourceKind.GROUP, "g"))]),
        (_configs(ResourceType.BROKER, "1"), [(Operation.ALTER_CONFIGS, CLUSTER)]),
        (_configs(ResourceType.CLIENT_METRICS, "m"), [(Operation.ALTER_CONFIGS, CLUSTER)]),
        (AlterClientQuotas(alterations=()), [(Operation.ALTER_CONFIGS, CLUSTER)]),
        (ElectLeaders(), [(Operation.ALTER, CLUSTER)]),
        (UnregisterBrokerRequest(node_id=1), [(Operation.ALTER, CLUSTER)]),
        (AlterPartitionReassignments(reassignments=()), [(Operation.ALTER, CLUSTER)]),
        (UpdateMetadataLevel(level=1), [(Operation.ALTER, CLUSTER)]),
        (ReadIndex(), []),
    ],
)
def test_a_change_needs_the_same_permissions_as_in_kafka(
    request_: ControllerRequest, expected: list[tuple[Operation, Resource]]
) -> None:
    assert list(rights_for(request_)) == expected
