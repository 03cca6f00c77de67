"""The controller processes administrative requests in a thread, while the metadata may change."""

import asyncio
from collections.abc import Callable

import pytest

from ottla.cluster.node.broker import Broker
from ottla.errors import ErrorCode
from ottla.kraft.metadata.replies import TopicsCreated
from ottla.kraft.metadata.requests import AllocateProducerIds, CreateTopics, NewTopic
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.disk import SimDisk


@pytest.fixture(autouse=True)
def threads_that_take_their_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Delay the results of all threads."""
    work = SimDisk.work

    async def slowly[T](self: SimDisk, job: Callable[[], T]) -> T:
        try:
            return await work(self, job)
        finally:
            await asyncio.sleep(0.05)

    monkeypatch.setattr(SimDisk, "work", slowly)


async def _controller(cluster: SimCluster) -> Broker:
    await cluster.found()
    await until(
        lambda: (
            len(cluster.brokers()) == 3
            and any(each.controller.active for each in cluster.brokers())
            and all(each.lease.unfenced.is_set() for each in cluster.brokers())
        ),
        10,
        "three brokers that serve",
    )
    return next(each for each in cluster.brokers() if each.controller.active)


@pytest.mark.virtual_time
async def test_of_two_concurrent_requests_for_a_topic_one_succeeds() -> None:
    cluster = SimCluster(1)
    controller = (await _controller(cluster)).controller
    request = CreateTopics(topics=(NewTopic(name="t", partitions=3, replication_factor=3),))
    answers = await asyncio.gather(controller.submit(request), controller.submit(request))
    refusals = []
    for answer in answers:
        assert isinstance(answer.reply, TopicsCreated)
        refusals.append(answer.reply.topics[0].refusal)
    made, refused = sorted(refusals, key=lambda refusal: refusal is not None)
    assert made is None
    assert refused.code == ErrorCode.TOPIC_ALREADY_EXISTS
    await cluster.stop()


@pytest.mark.virtual_time
async def test_requests_complete_although_the_metadata_keeps_changing() -> None:
    cluster = SimCluster(2)
    broker = await _controller(cluster)

    async def change_forever() -> None:
        epoch = broker.image.brokers[broker.node_id].broker_epoch
        while True:
            await broker.controller.submit(AllocateProducerIds(node_id=broker.node_id, broker_epoch=epoch))

    restless = asyncio.create_task(change_forever())
    request = CreateTopics(topics=(NewTopic(name="t", partitions=3, replication_factor=3),))
    async with asyncio.timeout(5):
        await broker.controller.submit(request)
    assert "t" in broker.image.topics_by_name
    restless.cancel()
    await cluster.stop()
