"""Topics that are requested before enough brokers have registered."""

import asyncio

import pytest

from ottla.cluster.services.startup_topic_creation import WAIT_S, StartupTopicCreation
from ottla.errors import ErrorCode
from ottla.kraft.metadata.replies import CreatedTopic, Reply, TopicsCreated
from ottla.kraft.metadata.requests import ControllerRequest, CreateTopics, NewTopic
from tests.kraft.metadata.lab import Lab

pytestmark = pytest.mark.virtual_time

VOTERS = (1, 2, 3)
WIDE = NewTopic(name="wide", partitions=1, replication_factor=3)


class Cluster:
    """A controller that answers at once."""

    def __init__(self, brokers: int) -> None:
        self.lab = Lab(brokers)
        self.asked: list[list[str]] = []

    async def call(self, request: ControllerRequest, _timeout_s: float) -> Reply:
        assert isinstance(request, CreateTopics)
        self.asked.append([each.name for each in request.topics])
        return self.lab.call(request, TopicsCreated)

    async def create(self, *wanted: NewTopic) -> tuple[CreatedTopic, ...]:
        early = StartupTopicCreation(self, VOTERS, self.lab)
        reply = await early.call(CreateTopics(topics=wanted), 60.0)
        assert isinstance(reply, TopicsCreated)
        return reply.topics


async def test_a_topic_waits_for_the_brokers_of_a_cluster_that_starts() -> None:
    """The topic used to be rejected with INVALID_REPLICATION_FACTOR, which no client retries."""

    cluster = Cluster(brokers=1)
    narrow = NewTopic(name="narrow", partitions=1, replication_factor=1)
    async with asyncio.TaskGroup() as tasks:
        creating = tasks.create_task(cluster.create(WIDE, narrow))
        await asyncio.sleep(1)
        assert not creating.done()
        cluster.lab.start(2)
        cluster.lab.start(3)
    wide, other = creating.result()
    assert (wide.refusal, wide.replication_factor, other.refusal) == (None, 3, None)
    assert cluster.asked[0] == ["wide", "narrow"]
    assert cluster.asked[-1] == ["wide"], "what is made is not asked for again"


async def test_the_error_for_missing_brokers_names_them_and_is_retriable() -> None:
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    (created,) = await Cluster(brokers=2).create(WIDE)
    assert (created.refusal.code, created.refusal.retriable) == (ErrorCode.REQUEST_TIMED_OUT, True)
    assert created.refusal.message.endswith("try again when node 3 has registered")
    assert WAIT_S <= loop.time() - began_s < WAIT_S + 1


async def test_a_permanent_error_is_returned_at_once() -> None:
    for brokers, factor in ((1, 4), (3, 4), (1, -2)):
        cluster = Cluster(brokers)
        (created,) = await cluster.create(NewTopic(name="t", partitions=1, replication_factor=factor))
        assert created.refusal.code == ErrorCode.INVALID_REPLICATION_FACTOR
        assert len(cluster.asked) == 1
