"""The Kafka APIs for ACLs and SCRAM credentials, and quotas of users on the listeners."""

import asyncio
from typing import Any

import grpc
import grpc.aio
import pytest

import ottla
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.scram_users import RequestedCredential
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import ANY, MATCH, Operation
from ottla.kraft.metadata.client_quotas import USER, entity
from ottla.kraft.metadata.requests import AlterClientQuotas, QuotaAlteration
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism
from ottla.simulator.loop import simulate
from ottla.v1 import admin_pb2, log_pb2, messaging_pb2
from ottla.wire.messages import alter_user_scram_credentials as scram
from ottla.wire.messages.create_acls import AclCreation, CreateAclsRequest
from ottla.wire.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from ottla.wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from ottla.wire.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest
from ottla.wire.messages.delete_topics import DeleteTopicsRequest
from ottla.wire.messages.describe_acls import DescribeAclsRequest
from ottla.wire.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest, UserName
from ottla.wire.messages.metadata import MetadataRequest
from tests.cluster.security.authorization.secured import (
    BOOTSTRAP,
    CLUSTER,
    EVERYTHING,
    SecuredNode,
    allow,
    secured_node,
)
from tests.support.callers import ANYBODY
from tests.support.refusals import raises_code

pytestmark = pytest.mark.virtual_time

LITERAL, PREFIXED = 3, 4


def creation(name: str, pattern_type: int = LITERAL, principal: str = "User:anna") -> AclCreation:
    return AclCreation(
        resource_type=2,
        resource_name=name,
        resource_pattern_type=pattern_type,
        principal=principal,
        host="*",
        operation=Operation.READ,
        permission_type=3,
    )


@pytest.mark.parametrize("version", [1, 3])
async def test_acls_are_created_described_and_deleted_as_in_kafka(version: int) -> None:
    async with secured_node() as node:
        await node.set_acls([allow(Operation.ALTER, CLUSTER)])
        valid = creation("orders"), creation("ord", PREFIXED), creation("*"), creation("other"), creation("orders")
        invalid = creation(""), creation("a", MATCH), creation("a", principal="anna")
        created = await node.call(CreateAclsRequest(creations=(*invalid, *valid)), version)
        assert [each.error_code for each in created.results] == [ErrorCode.INVALID_REQUEST] * 3 + [0] * 5
        anything = {"principal_filter": None, "host_filter": None, "operation": ANY, "permission_type": ANY}
        fields = {"resource_type_filter": 2, "resource_name_filter": "orders", **anything}
        for pattern_type, names in ((MATCH, ["orders", "ord", "*"]), (ANY, ["orders"]), (PREFIXED, [])):
            found = await node.call(DescribeAclsRequest(pattern_type_filter=pattern_type, **fields), version)
            assert [(each.resource_name, len(each.acls)) for each in found.resources] == [(it, 1) for it in names]
        filters = tuple(DeleteAclsFilter(pattern_type_filter=each, **fields) for each in (0, MATCH))
        refused, deleted = (await node.call(DeleteAclsRequest(filters=filters), version)).filter_results
        assert (refused.error_code, len(deleted.matching_acls)) == (ErrorCode.INVALID_REQUEST, 3)
        assert [each.name for each in node.broker.image.acls] == ["kafka-cluster", "other"]


def upsertion(name: str, mechanism: int = 1, iterations: int = 4096) -> scram.ScramCredentialUpsertion:
    return scram.ScramCredentialUpsertion(
        name=name, mechanism=mechanism, iterations=iterations, salt=b"salt", salted_password=b"salted"
    )


async def test_credentials_are_changed_user_by_user_and_never_those_of_a_super_user() -> None:
    """ALTER for the cluster must not be enough to log in as a super user."""

    async with secured_node() as node:
        await node.set_acls([allow(Operation.ALTER, CLUSTER)])
        request = scram.AlterUserScramCredentialsRequest(
            deletions=(scram.ScramCredentialDeletion(name="gone", mechanism=1),),
            upsertions=(
                *(upsertion("anna"), upsertion("anna", 2, 8192), upsertion("root"), upsertion("")),
                *(upsertion("weak", iterations=4095), upsertion("odd"), upsertion("odd", 9)),
                *(upsertion("twice"), upsertion("twice")),
            ),
        )
        results = {each.user: each.error_code for each in (await node.call(request)).results}
        assert results == {"gone": 91, "anna": 0, "root": 31, "": 93, "weak": 93, "odd": 33, "twice": 92}
        (anna,) = (await node.call(DescribeUserScramCredentialsRequest(users=None))).results
        assert [(each.mechanism, each.iterations) for each in anna.credential_infos] == [(1, 4096), (2, 8192)]
        named = DescribeUserScramCredentialsRequest(users=tuple(UserName(name=it) for it in ("bob", "anna", "anna")))
        assert [each.error_code for each in (await node.call(named)).results] == [91, 92]
        own = RequestedCredential("root", 1, 4096, b"salt", b"salted")
        root = ANYBODY._replace(principal="User:root")
        assert await node.broker.users.alter_users(root, [own], None) == {"root": None}
        async with ottla.Admin(BOOTSTRAP) as admin:
            with raises_code(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ottla.BrokerError):
                await admin.delete_user("root")
            await admin.set_password("anna", "pencil")
        for mechanism in ScramMechanism:
            stored = node.broker.image.scram_credentials["anna"][mechanism]
            assert stored == ScramCredential.of_password(mechanism, "pencil", stored.salt).ending_sessions()


async def set_quota(node: SecuredNode, key: str, rate: float, user: str = "ANONYMOUS") -> None:
    await node.set_acls(EVERYTHING)
    change = QuotaAlteration(entity=entity({USER: user}), ops=((key, rate),))
    await node.broker.admin.change(THIS_BROKER, AlterClientQuotas(alterations=(change,)), None)


@pytest.mark.parametrize(("user", "seconds"), [("ANONYMOUS", 29), ("anna", 0)])
@pytest.mark.parametrize("way", ["Publish", "producer", "consumer"])
async def test_byte_rates_delay_the_grpc_clients_of_their_user(way: str, user: str, seconds: int) -> None:
    """400 KB at 10 KB/s: the first 100 KB are the burst, and the last message is charged afterwards."""

    async with secured_node() as node, asyncio.timeout(100):
        await set_quota(node, "consumer_byte_rate" if way == "consumer" else "producer_byte_rate", 10_000, user)
        async with ottla.Producer(BOOTSTRAP) as producer, ottla.Consumer(BOOTSTRAP) as consumer:
            consumer.assign([("orders", 0)] * (way == "consumer"), start=0)
            began_s = asyncio.get_running_loop().time()
            for _ in range(40):
                if way == "producer":
                    await (await producer.send("orders", bytes(10_000)))
                else:
                    record = log_pb2.Record(value=bytes(10_000))
                    await node.call_grpc("Publish", messaging_pb2.PublishRequest(topic="orders", records=[record]))
                while way == "consumer" and not await consumer.poll(0.1):
                    pass
            assert seconds <= asyncio.get_running_loop().time() - began_s < seconds + 5


@pytest.mark.parametrize(("user", "seconds"), [("ANONYMOUS", 29), ("anna", 0)])
@pytest.mark.parametrize("call", ["Consume", "Pull"])
async def test_the_consumer_byte_rate_delays_consume_and_pull(call: str, user: str, seconds: int) -> None:
    """The same 400 KB as above, with one record in each response."""

    async with secured_node() as node, asyncio.timeout(100):
        await set_quota(node, "consumer_byte_rate", 10_000, user)
        records = [log_pb2.Record(value=bytes(10_000))] * 40
        await node.call_grpc("Publish", messaging_pb2.PublishRequest(topic="orders", records=records))
        began_s = asyncio.get_running_loop().time()
        wanted: Any = {"group": "billing", "topics": ["orders"], "max_response_bytes": 11_000}
        if call == "Consume":
            stream = node.open_call(call, messaging_pb2.ConsumeRequest(subscribe=wanted))
            responses = [await stream.read() for _ in records]
        else:
            responses = [await node.call_grpc(call, messaging_pb2.PullRequest(**wanted)) for _ in records]
        assert [len(response.records) for response in responses] == [1] * len(records)
        assert seconds <= asyncio.get_running_loop().time() - began_s < seconds + 5


async def test_the_mutation_rate_refuses_changes_until_the_earlier_ones_are_paid_for() -> None:
    async with secured_node() as node:
        await set_quota(node, "controller_mutation_rate", 0.1)
        topics = [CreatableTopic(name=each, num_partitions=3, replication_factor=1) for each in "ab"]
        first, second = [await node.call(CreateTopicsRequest(topics=(each,))) for each in topics]
        assert [it.topics[0].error_code for it in (first, second)] == [0, ErrorCode.THROTTLING_QUOTA_EXCEEDED]
        assert 19_000 < second.throttle_time_ms <= 20_000
        deletion = admin_pb2.DeleteTopicsRequest(names=["a"])
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.call_grpc("DeleteTopics", deletion)
        assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        await asyncio.sleep(20)
        assert not (await node.call_grpc("DeleteTopics", deletion)).topics[0].HasField("error")


@pytest.mark.parametrize("is_old", [True, False], ids=["before KIP-599", "KIP-599"])
def test_the_mutation_rate_only_throttles_versions_that_do_not_know_its_error(is_old: bool) -> None:
    def creation(name: str) -> CreateTopicsRequest:
        return CreateTopicsRequest(topics=(CreatableTopic(name=name, num_partitions=3, replication_factor=1),))

    async def run() -> None:
        async with secured_node() as node:
            await set_quota(node, "controller_mutation_rate", 0.1)
            await node.call(creation("a"))
            growth = CreatePartitionsRequest(
                topics=(CreatePartitionsTopic(name="a", count=4, assignments=None),), timeout_ms=5000
            )
            created = await node.call(creation("b"), 6 - is_old)
            grown = await node.call(growth, 3 - is_old)
            deleted = await node.call(DeleteTopicsRequest(topic_names=("a",), timeout_ms=5000), 5 - is_old)
            codes = {result.error_code for result in (*created.topics, *grown.results, *deleted.responses)}
            assert codes == {ErrorCode.NONE if is_old else ErrorCode.THROTTLING_QUOTA_EXCEEDED}
            throttles_s = [round(response.throttle_time_ms / 1000) for response in (created, grown, deleted)]
            assert throttles_s == ([50, 60, 100] if is_old else [20, 20, 20])

    simulate(run())


async def test_request_time_on_one_listener_throttles_the_user_on_the_other() -> None:
    """The burst is 100 microseconds, and no processor answers a request in less than two."""

    async with secured_node() as node:
        await set_quota(node, "request_percentage", 0.001)
        throttles = [(await node.call(MetadataRequest(topics=None))).throttle_time_ms for _ in range(200)]
        assert (throttles[0], throttles[-1]) == (0, 1000)
        with pytest.raises(grpc.aio.AioRpcError, match="exceeded its request_percentage"):
            await node.call_grpc("GetMetadata", admin_pb2.GetMetadataRequest())
