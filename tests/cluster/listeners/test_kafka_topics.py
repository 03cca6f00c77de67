"""Responses about topics that the Kafka listener gives without the controller."""

import asyncio
from typing import Any, cast

import pytest
from msgspec import structs

from ottla.cluster.listeners.kafka.apis.topics import KafkaTopics
from ottla.errors import ErrorCode
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC
from ottla.wire.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from ottla.wire.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from tests.cluster.security.authorization.secured import EVERYTHING, secured_node

COUNT = 2000


class _Name(str):
    """Counts how often a name is compared."""

    __slots__ = ()
    compared = 0

    def __eq__(self, other: object) -> bool:
        _Name.compared += 1
        return str.__eq__(self, other)

    __hash__ = str.__hash__


def test_duplicate_names_are_found_in_one_pass() -> None:
    """A request of 8 MiB can have a million names, and comparing them pairwise would take hours."""
    names = [_Name(f"t{number}") for number in (*range(COUNT), 0)]
    topics = tuple(CreatableTopic(name=name, num_partitions=0) for name in names)
    listener = KafkaTopics(cast("Any", None))
    answer = asyncio.run(listener.create(cast("Any", None), CreateTopicsRequest(topics=topics)))
    codes = {each.name: each.error_code for each in answer.topics}
    assert codes.pop("t0") == ErrorCode.INVALID_REQUEST
    assert set(codes.values()) == {ErrorCode.INVALID_PARTITIONS}
    assert len(codes) == COUNT - 1
    assert _Name.compared < 20 * COUNT


@pytest.mark.virtual_time
async def test_a_reassignment_can_forbid_a_change_of_the_replication_factor() -> None:
    """KIP-860. Without the check, the controller would refuse the unknown broker 2 with another code."""

    async with secured_node() as node:
        await node.set_acls(EVERYTHING)
        for replicas, code in (((1,), ErrorCode.NONE), ((1, 2), ErrorCode.INVALID_REPLICATION_FACTOR)):
            topic = ReassignableTopic(name="orders", partitions=(ReassignablePartition(replicas=replicas),))
            request = AlterPartitionReassignmentsRequest(topics=(topic,), allow_replication_factor_change=False)
            assert (await node.call(request)).responses[0].partitions[0].error_code == code


@pytest.mark.virtual_time
@pytest.mark.parametrize("name", ["new", AUDIT_TOPIC])
async def test_validate_only_returns_what_the_creation_returns(name: str) -> None:
    """An internal topic also has the settings that it requires."""
    values = {"retention.ms": "+5", "max.message.bytes": "20971520", "remote.copy.lag.ms": "0"}
    configs = tuple(CreatableTopicConfig(name=key, value=value) for key, value in values.items())
    topic = CreatableTopic(name=name, num_partitions=2, replication_factor=-1, configs=configs)
    async with secured_node() as node:
        await node.set_acls(EVERYTHING)
        (validated,) = (await node.call(CreateTopicsRequest(topics=(topic,), validate_only=True))).topics
        (created,) = (await node.call(CreateTopicsRequest(topics=(topic,)))).topics
    assert (validated.error_code, validated.num_partitions, validated.replication_factor) == (ErrorCode.NONE, 2, 1)
    assert ("retention.ms", "5") in [(config.name, config.value) for config in validated.configs]
    assert structs.replace(validated, topic_id=created.topic_id) == created
