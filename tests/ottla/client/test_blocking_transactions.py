"""Transactions of the blocking clients, as the command line shows them."""

from contextlib import suppress

import pytest
from typer.testing import CliRunner

from ottla import ClientError, sync
from ottla.cli.main.program import app
from ottla.test_cluster.waiting import TimedOutError
from ottla.testing import Cluster
from tests.support.timeouts import LIMIT_S


def test_only_committed_records_are_printed_by_default(ottla_cluster: Cluster) -> None:
    source, target = ottla_cluster.topic(partitions=1), ottla_cluster.topic(partitions=1)
    group = ottla_cluster.group()
    ottla_cluster.send(source, [("key", "value")])
    with (
        sync.Producer(ottla_cluster.grpc, transactional_id=group) as producer,
        sync.Consumer(ottla_cluster.grpc, group_id=group, enable_auto_commit=False) as consumer,
    ):
        consumer.subscribe(source)
        with suppress(LookupError), producer.transaction(consumer) as tx:
            assert consumer.poll(LIMIT_S)
            tx.send(target, b"aborted").result()
            with pytest.raises(TimedOutError, match="open transaction"):
                ottla_cluster.read(target, timeout=0.1)
            raise LookupError
        with producer.transaction(consumer) as tx:
            assert consumer.poll(LIMIT_S)
            with pytest.raises(ClientError, match="delayed"):
                tx.send(target, b"", delay=1)
            tx.send(target, b"committed")
        with pytest.raises(ClientError, match="not open"):
            tx.send(target, b"")
        with pytest.raises(ClientError, match="only in transactions"):
            producer.send(target, b"")
        assert [position and position.offset for position in consumer.committed([(source, 0)]).values()] == [1]
    assert [record.value for record in ottla_cluster.read(target)] == [b"committed"]

    def printed(line: str) -> list[str]:
        result = CliRunner().invoke(app, line.split(), env={"OTTLA_BOOTSTRAP": ottla_cluster.grpc})
        assert result.exit_code == 0, (result.stderr, result.exception)
        return result.stdout.split()

    consume = f"consume {target} --from-beginning --exit"
    assert printed(consume) == ["committed"]
    assert printed(f"{consume} --isolation-level read_uncommitted") == ["aborted", "committed"]
    kafka = f"kafka-console-consumer --bootstrap-server {ottla_cluster.kafka} --topic {target} --from-beginning"
    assert printed(f"{kafka} --max-messages 1") == ["aborted"]
    assert printed(f"{kafka} --max-messages 1 --isolation-level read_committed") == ["committed"]


def test_a_transaction_within_a_loop_ends_at_its_record(ottla_cluster: Cluster) -> None:
    source, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    with sync.Producer(ottla_cluster.grpc, linger_ms=60_000) as filler:
        for _ in range(6):
            filler.send(source, b"in one batch")
    with (
        sync.Producer(ottla_cluster.grpc, transactional_id=group) as producer,
        sync.Consumer(ottla_cluster.grpc, group_id=group, enable_auto_commit=False) as consumer,
    ):
        consumer.subscribe(source)
        with suppress(LookupError):
            for record in consumer.poll(LIMIT_S):
                with producer.transaction(consumer):
                    if record.offset == 2:
                        raise LookupError
        assert [position and position.offset for position in consumer.committed([(source, 0)]).values()] == [2]
        assert next(iter(consumer.poll(LIMIT_S))).offset == 2
        assert [record.offset for record in consumer.poll(LIMIT_S)] == [3, 4, 5]
