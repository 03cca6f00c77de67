"""The rights for transactional ids in Kafka requests that the denial matrix sends without one."""

import pytest

from ottla.cluster.security.authorization.requirements import TRANSACTIONAL_ID
from ottla.cluster.security.caller import THIS_BROKER
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import Operation
from ottla.records.record import BatchBuilder
from ottla.wire.messages.describe_transactions import DescribeTransactionsRequest
from ottla.wire.messages.list_transactions import ListTransactionsRequest
from ottla.wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tests.cluster.security.authorization.secured import TOPIC, allow, secured_node
from tests.simulation.topic_cluster import retried
from tests.support.error_codes import codes


@pytest.mark.virtual_time
async def test_a_client_can_neither_begin_nor_see_the_transactions_of_others() -> None:
    async def produce(transactional_id: str | None, producer_id: int, acks: int = -1) -> list[int]:
        builder = BatchBuilder()
        builder.append(node.wall_ms(), None, b"a")
        batch = builder.build(producer_id=producer_id, producer_epoch=0, base_sequence=0, transactional=True)
        topic = TopicProduceData(name="orders", partition_data=(PartitionProduceData(records=batch),))
        request = ProduceRequest(transactional_id=transactional_id, acks=acks, timeout_ms=5000, topic_data=(topic,))
        return [*codes(await node.call(request))]

    async with secured_node() as node:
        service = node.broker.transactions.service
        await retried(lambda: service.coordinator(THIS_BROKER, "mine"))
        mine, _ = await retried(lambda: service.init_producer(THIS_BROKER, "mine", 60_000))
        theirs, _ = await retried(lambda: service.init_producer(THIS_BROKER, "theirs", 60_000))
        own_id = allow(Operation.WRITE, TRANSACTIONAL_ID, "mine")
        await node.set_acls([own_id, allow(Operation.WRITE, TOPIC, "orders")])
        for transactional_id in ("theirs", "", None):
            assert await produce(transactional_id, theirs) == [ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED]
        assert await produce("mine", theirs) == [ErrorCode.INVALID_PRODUCER_ID_MAPPING]
        assert await produce("mine", mine, acks=1) == [ErrorCode.INVALID_REQUIRED_ACKS]
        assert await produce("mine", mine) == []
        assert node.broker.partitions.serve("orders", 0).log.open_transactions == {mine: 0}

        await node.set_acls([own_id])
        (listed,) = (await node.call(ListTransactionsRequest())).transaction_states
        (described,) = (await node.call(DescribeTransactionsRequest(transactional_ids=("mine",)))).transaction_states
        assert (listed.transactional_id, described.transaction_state, described.topics) == ("mine", "Ongoing", ())
