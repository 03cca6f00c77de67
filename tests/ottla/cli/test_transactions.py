"""Runs the commands of docs/kafka/transactions.md."""

import random
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from ottla.client.errors import ClientError
from ottla.common.clock import wall_ms
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.records.record import BatchBuilder
from ottla.sync import Producer
from tests.ottla.cli.conftest import Ottla
from tests.support.examples import examples
from tests.support.operations_guide import Operator, documented

pytestmark = pytest.mark.level("nightly")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """The files of one node."""
    made = LocalCluster.init(tmp_path / "cluster", nodes=1, base_port=free_base_port(1, random.Random()))
    try:
        yield made
    finally:
        made.down()


def leave_hanging(cluster: LocalCluster, offset: int) -> None:
    """Add a batch of an unknown transaction to the log of the stopped node."""
    (segment,) = cluster.folder.glob("**/orders-0*/*.log")
    builder = BatchBuilder()
    builder.append(wall_ms(), None, b"order")
    batch = bytearray(builder.build(producer_id=7, producer_epoch=0, base_sequence=0, transactional=True))
    stored = segment.read_bytes()
    batch[:8], batch[12:16] = offset.to_bytes(8), stored[12:16]
    segment.write_bytes(stored + batch)


def open_transaction(cluster: LocalCluster, records: int) -> ExitStack:
    """Send records in a transaction. `close` tries to commit it."""
    with ExitStack() as stack:
        producer = stack.enter_context(Producer(cluster.bootstrap, transactional_id="payments-1"))
        transaction = stack.enter_context(producer.transaction())
        for _ in range(records):
            transaction.send("orders", b"order")
        producer.flush()
        return stack.pop_all()


def test_every_command_does_what_the_page_says(ottla: Ottla, cluster: LocalCluster) -> None:
    run = Operator(ottla)
    run("local up")
    run("cluster configs --set transaction.state.log.num.partitions=3 --set offsets.topic.num.partitions=1")
    run("topics create orders --partitions 1")
    run("groups reset-offsets billing --topic orders --to-earliest --execute")
    assert "no transactional id" in run.finds("transactions describe payments-1")

    transaction = open_transaction(cluster, 41)
    assert "wait for transaction payments-1 of producer" in run("groups describe billing")
    assert "Ongoing" in run("transactions list --open")
    assert "partitions: orders-0" in run("transactions describe payments-1")
    assert ottla("transactions abort payments-1 --topic orders").code == 2
    assert ottla("transactions abort payments-1", stdin="n\n").code == 1
    assert ottla("transactions describe payments-1 --json").facts["state"] == "Ongoing"
    run("transactions abort payments-1", stdin="y\n")
    with pytest.raises(ClientError, match="operator's abort"):
        transaction.close()

    # A new producer with the same id waits for the markers.
    open_transaction(cluster, 0).close()
    run("local kill 1")
    leave_hanging(cluster, 42)
    run("local up")
    run.waits()
    assert "orders" in run("transactions find-hanging")
    assert ottla("transactions find-hanging --json").facts[0]["start_offset"] == 42
    run("transactions abort --topic orders --partition 0 --start-offset 42", "--yes")
    assert ottla("groups describe billing --json").facts[0]["lag"] == 0
    commands = documented(f"```\n{''.join(examples('transactions/commands/'))}```\n")
    assert len(commands) == 6
    assert set(commands) <= set(run.done)
