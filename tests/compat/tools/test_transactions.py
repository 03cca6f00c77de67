"""kafka-transactions and kafka-dump-log on Ottla's transactions, and the error of a cluster that has none yet."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from benchmarks.clusters import KAFKA_POM
from tests.compat.clients.programs import java
from tests.compat.group import Group
from tests.compat.target import Target
from tests.compat.transaction import Producer
from tests.compat.transaction_scenarios import read
from tests.integration.operations.commands import ottla
from tests.support.client_cluster import Cluster, cluster
from tests.support.timeouts import LIMIT_S

__all__ = ["cluster"]

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("java")]

RECORD = re.compile(r"^\| offset.*", re.MULTILINE)
PRODUCE = "ProducerPerformance --topic fruit --num-records 1 --record-size 1 --throughput -1 --transactional-id shop"


@pytest.fixture(scope="module")
def tools(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return [*java(KAFKA_POM, tmp_path_factory.mktemp("jars")), "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]


def output(tools: list[str], line: str, *, fails: bool = False) -> str:
    """Run one of Kafka's tools. Returns what it prints, with single spaces between the columns."""
    command = [*tools, *f"org.apache.kafka.tools.{line}".split()]
    process = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert bool(process.returncode) == fails, process.stdout + process.stderr
    return re.sub(r"[ \t]+", " ", process.stdout + process.stderr)


@pytest.fixture
def target(cluster: Cluster, tmp_path: Path) -> Iterator[Target]:
    with closing(Target(cluster.bootstrap, tmp_path.name)) as target:
        yield target


def test_kafka_transactions_shows_and_aborts_a_transaction(tools: list[str], target: Target) -> None:
    def transactions(line: str) -> str:
        return output(tools, f"TransactionsCommand --bootstrap-server {target.bootstrap} {line}")

    producer, topic = Producer(target), target.topic()
    producer.begin(topic)
    partition = f"--topic {topic} --partition 0"
    assert re.search(rf"{producer.name} \d {producer.id} Ongoing", transactions("list"))
    described = transactions(f"describe --transactional-id {producer.name}")
    assert re.search(rf"{producer.name} {producer.id} 0 Ongoing 600000 \d+ \d+ {topic}-0", described)
    assert re.search(rf"\n{producer.id} 0 -1 0 \d+ 0 ", transactions(f"describe-producers {partition}"))
    # The transaction is old enough, but its coordinator knows it.
    assert topic not in transactions(f"find-hanging --max-transaction-timeout 0 {partition}")
    transactions(f"abort {partition} --start-offset 0")
    assert read(target, topic) == ["NONE", 2, 2, [], 2]
    transactions(f"forceTerminateTransaction --transactionalId {producer.name}")
    assert producer.end() == ["PRODUCER_FENCED"]


def test_kafka_dump_log_decodes_states_and_markers(tools: list[str], target: Target, cluster: Cluster) -> None:
    def dump(topic: str, option: str) -> str:
        # Kafka's tool takes only files whose name is a number.
        file = cluster.nodes.folder / f"{0:020}.log"
        segments = sorted(cluster.nodes.folder.glob(f"node*/{topic}-*/*.log"))
        file.write_bytes(b"".join(segment.read_bytes() for segment in segments))
        kafkas = output(tools, f"DumpLogSegments {option} --files {file}")
        ours = ottla(cluster.nodes, f"kafka-dump-log {option} --files {file}")
        assert RECORD.findall(ours) == RECORD.findall(kafkas)
        return kafkas

    producer, topic = Producer(target), target.topic()
    producer.begin(topic)
    producer.end(commit=False)
    producer.produce(topic, 1, version=12)
    producer.commit_offset(Group(target), topic, version=5)
    producer.end(5)
    records = dump("__transaction_state", "--transaction-log-decoder")
    states = re.findall(rf'"{producer.name}".*"producerId":{producer.id},.*"transactionStatus":(\d)', records)
    # Empty, Ongoing, PrepareAbort, CompleteAbort, Ongoing twice, PrepareCommit; each replica repeats them.
    assert "0135112" in "".join(states)
    assert f'"topic":"{topic}","partitionIds":[0]' in records
    assert set(re.findall(r"endTxnMarker: (\w+)", dump(topic, "--deep-iteration"))) == {"ABORT", "COMMIT"}
    assert "endTxnMarker: COMMIT" in dump("__consumer_offsets", "--offsets-decoder")
