"""Transactions with plain gRPC calls."""

from typing import Any

import grpc.aio
import pytest

from ottla.client.cluster_view import ClusterView
from ottla.v1 import common_pb2, log_pb2_grpc
from ottla.v1 import log_pb2 as pb
from tests.simulation.sdk_transactions.clients import SOURCE, TARGET, Clients, simulated
from tests.storage.batches import batch


def log_service(clients: Clients) -> Any:
    return log_pb2_grpc.LogServiceStub(ClusterView(clients.addresses).channel(clients.addresses[0]))


@simulated
async def test_a_fetch_leaves_out_aborted_records_or_lists_them(clients: Clients) -> None:
    await clients.fill_source(b"1", b"aborted")
    await clients.values(SOURCE)
    log = log_service(clients)
    request = pb.FetchRequest(partitions=[pb.FetchPartition(topic=SOURCE.topic)], form=pb.RECORD_FORM_PLAIN)
    (fetched,) = (await log.Fetch(request)).partitions
    assert [record.value for record in fetched.records] == [b"1"]
    assert (fetched.next_offset, fetched.last_stable_offset, len(fetched.aborted_transactions)) == (4, 4, 0)
    request.isolation_level = pb.ISOLATION_LEVEL_READ_UNCOMMITTED
    (fetched,) = (await log.Fetch(request)).partitions
    assert [record.value for record in fetched.records] == [b"1", b"aborted"]
    assert [(aborted.first_offset, aborted.last_offset) for aborted in fetched.aborted_transactions] == [(2, 3)]
    request.isolation_level = pb.IsolationLevel.ValueType(9)
    with pytest.raises(grpc.aio.AioRpcError, match="unknown isolation level 9"):
        await log.Fetch(request)


@simulated
async def test_a_request_with_a_transactional_id_never_writes_outside_the_transaction(clients: Clients) -> None:
    await clients.producer()
    log = log_service(clients)
    started = await log.InitProducerId(pb.InitProducerIdRequest(transactional_id="copier"))
    producer = {"producer_id": started.producer_id, "producer_epoch": started.producer_epoch}

    async def produce(acks: Any = pb.ACKS_ALL, **fields: Any) -> Any:
        part = pb.PartitionProduce(topic=TARGET.topic, **fields)
        response = await log.Produce(pb.ProduceRequest(transactional_id="copier", acks=acks, partitions=[part]))
        return response.partitions[0].error.message

    records = [pb.Record(value=b"plain")]
    assert "need a sequence" in await produce(records=records)
    assert "ACKS_ALL" in await produce(pb.ACKS_LEADER, records=records, sequence=producer)
    assert "transaction" in await produce(batches=bytes(batch(b"without the flag")))
    assert await produce(records=records, sequence=producer) == ""
    end = pb.EndTransactionRequest(
        producer=common_pb2.TransactionalProducer(transactional_id="copier", **producer), commit=True
    )
    for _ in range(2):
        assert (await log.EndTransaction(end)).producer_epoch == started.producer_epoch + 1
    assert await clients.values() == [b"plain"]
