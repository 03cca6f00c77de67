"""An error response covers every item of its request, in every version."""

import random

import pytest

from ottla.errors import ErrorCode
from ottla.test_cluster.interception import NOT_INTERCEPTABLE
from ottla.test_cluster.refusals import refusal, request_of, without_topics
from ottla.wire.api_keys import ApiKey
from ottla.wire.codec import decode, encode
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from ottla.wire.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
from ottla.wire.messages.metadata import MetadataResponse, MetadataResponseBroker, MetadataResponseTopic
from ottla.wire.messages.produce import ProduceRequest, ProduceResponse
from ottla.wire.schema import Response
from tests.ottla.wire.samples import sample
from tests.support.error_codes import codes

CODE = ErrorCode.COORDINATOR_NOT_AVAILABLE
REFUSED = [each for each in ApiKey if each not in (*NOT_INTERCEPTABLE, ApiKey.METADATA)]


def sent(answer: Response, version: int) -> Response:
    """Encode and decode a response, to get what a client reads."""
    flexible = version >= answer.FLEXIBLE
    return decode(type(answer), version, flexible, memoryview(encode(answer, version, flexible)))


@pytest.mark.parametrize("api", REFUSED, ids=lambda api: api.name)
def test_every_version_carries_the_error(api: ApiKey) -> None:
    kind = request_of(api)
    for version in range(kind.VERSIONS[0], kind.VERSIONS[1] + 1):
        told: set[int] = set()
        for seed in range(20):
            request = sample(kind, version, random.Random(seed))
            assert isinstance(request, kind)
            told.update(codes(sent(refusal(request, version, CODE), version)))
        assert told == {CODE}, version


def test_metadata_carries_the_error_for_each_topic() -> None:
    for version in range(MetadataResponse.VERSIONS[0], MetadataResponse.VERSIONS[1] + 1):
        told = MetadataResponse(
            brokers=(MetadataResponseBroker(node_id=1, host="here", port=9092),),
            topics=(MetadataResponseTopic(name="a"), MetadataResponseTopic(name="b")),
        )
        found = sent(without_topics(told, CODE), version)
        assert isinstance(found, MetadataResponse)
        assert found.brokers == told.brokers
        assert [(each.name, each.error_code) for each in found.topics] == [("a", CODE), ("b", CODE)]


def test_each_part_is_named() -> None:
    produce = sample(ProduceRequest, 11, random.Random(3))
    assert isinstance(produce, ProduceRequest)
    answer = refusal(produce, 11, CODE)
    assert isinstance(answer, ProduceResponse)
    told = [
        (topic.name, each.index, each.error_code, each.base_offset)
        for topic in answer.responses
        for each in topic.partition_responses
    ]
    assert told
    assert told == [(topic.name, each.index, CODE, -1) for topic in produce.topic_data for each in topic.partition_data]
    asked = FindCoordinatorRequest(coordinator_keys=("a", "b"))
    coordinators = refusal(asked, 4, CODE)
    assert isinstance(coordinators, FindCoordinatorResponse)
    assert [(each.key, each.node_id, each.error_code) for each in coordinators.coordinators] == [
        ("a", -1, CODE),
        ("b", -1, CODE),
    ]


def test_a_fetch_is_refused_where_clients_look_for_it() -> None:
    asked = FetchRequest(topics=(FetchTopic(partitions=(FetchPartition(partition=7),)),))
    of_partition = refusal(asked, 13, ErrorCode.OFFSET_OUT_OF_RANGE)
    assert isinstance(of_partition, FetchResponse)
    (partition,) = of_partition.responses[0].partitions
    assert (of_partition.error_code, partition.partition_index, partition.error_code) == (0, 7, 1)
    of_session = refusal(asked, 13, ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
    assert isinstance(of_session, FetchResponse)
    assert (of_session.error_code, of_session.responses) == (70, ())
