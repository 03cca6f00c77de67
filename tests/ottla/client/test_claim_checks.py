"""Producers and consumers with values that are too large for their topic."""

import asyncio
import json
import random
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from typer.testing import CliRunner

import ottla
from ottla import sync
from ottla.cli.main.program import app
from ottla.client.claim_checks.claim_check import HEADER, VERSION, has_claim_check
from ottla.client.claim_checks.value_store import ValueStore
from ottla.database.outbox_batch import ClosedTopics, OutboxBatch
from ottla.object_store.folder import FolderStore
from ottla.object_store.store import ObjectStoreError
from ottla.records.record import Record
from ottla.retries.core.dead_letter_records import FailureReason, RecordOrigin, dead_letter_headers
from ottla.retries.core.retry_topics import RetryTopicStep
from ottla.testing import Cluster
from tests.support.examples import examples
from tests.support.timeouts import LIMIT_S

LIMIT = 2000
LARGE = bytes(range(256)) * 20
NAME = "0" * 32


@pytest.fixture
def config(ottla_cluster: Cluster, tmp_path: Path) -> ottla.ClientConfig:
    settings = {"claim.check.url": f"file://{tmp_path}", "claim.check.max.bytes": len(LARGE)}
    return ottla.ClientConfig({"bootstrap.servers": ottla_cluster.grpc, **settings})


@pytest.fixture
def topic(ottla_cluster: Cluster) -> str:
    return ottla_cluster.topic(configs={"max.message.bytes": LIMIT})


def send(config: ottla.ClientConfig, topic: str, *values: Any, **settings: Any) -> None:
    with sync.Producer(config, **settings) as producer:
        for value in values:
            producer.send(topic, value, headers=[("own", b"1")])


def read(config: ottla.ClientConfig | str, topic: str, count: int) -> list[ottla.ConsumerRecord]:
    with sync.Consumer(config) as consumer:
        consumer.assign([(topic, 0)])
        return [consumer.poll(LIMIT_S, 1)[0] for _ in range(count)]


@pytest.mark.parametrize("compression", ["none", "gzip", "snappy"])
def test_values_of_any_size_arrive_in_order(config: ottla.ClientConfig, topic: str, compression: str) -> None:
    near_limit = [random.Random(0).randbytes(size) for size in range(LIMIT - 180, LIMIT, 20)]
    values = [LARGE, b"small", None, bytearray(LARGE), *near_limit]
    send(config, topic, *values, compression=compression, batch_size=1)
    records = read(config, topic, len(values))
    assert [record.value for record in records] == values
    assert {record.headers for record in records} == {(("own", b"1"),)}
    with pytest.raises(ottla.RecordTooLargeError, match=r"claim\.check\.max\.bytes"):
        send(config, topic, LARGE + b"!")


def test_transactions_the_outbox_and_delays(config: ottla.ClientConfig, topic: str) -> None:
    async def run() -> None:
        async with ottla.Producer(config, transactional_id=topic) as producer, producer.transaction() as tx:
            await tx.send(topic, LARGE)
        rows: list[Any] = [
            Mock(topic=topic, key=None, value=value, headers=b"[]", deliver_at_ms=None) for value in (b"1", LARGE, b"2")
        ]
        async with ottla.Producer(config) as producer:
            batch = OutboxBatch(producer, ClosedTopics())
            while waiting := rows[len(batch.sent) + len(batch.refused) :]:
                await batch.send(waiting)
            await producer.send(topic, LARGE, delay=0.01)

    asyncio.run(run())
    assert [record.value for record in read(config, topic, 5)] == [LARGE, b"1", LARGE, b"2", LARGE]


@pytest.mark.parametrize(
    "content", [None, b"", LARGE[:-1], LARGE[::-1]], ids=["missing", "no folder", "truncated", "damaged"]
)
def test_a_consumer_stays_at_a_lost_value(
    config: ottla.ClientConfig, topic: str, tmp_path: Path, content: bytes | None
) -> None:
    send(config, topic, b"before", LARGE, b"after")
    [path] = (tmp_path / topic).iterdir()
    path.unlink()
    if content:
        path.write_bytes(content)
    elif content is not None:
        shutil.rmtree(tmp_path)
    with sync.Consumer(config) as consumer:
        consumer.assign([(topic, 0)])
        assert [record.value for record in consumer.poll(LIMIT_S)] == [b"before"]
        for _ in range(2):
            with pytest.raises(ottla.UnreadableRecordsError, match=f"{path.name}.* seek to 2"):
                consumer.poll(LIMIT_S)
        consumer.seek((topic, 0), 2)
        assert [record.value for record in consumer.poll(LIMIT_S)] == [b"after"]


def test_an_outage_skips_nothing(config: ottla.ClientConfig, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    send(config, topic, LARGE, LARGE[::-1])
    with sync.Consumer(config) as consumer:
        consumer.assign([(topic, 0)])
        with monkeypatch.context() as patches:
            patches.setattr(FolderStore, "_run", Mock(side_effect=ObjectStoreError("it is down")))
            with pytest.raises(ottla.ClaimCheckError, match="not sent: it is down"):
                send(config, topic, LARGE)
            while not isinstance(consumer.last_error, ottla.ClaimCheckError):
                assert consumer.poll(0.01) == []
            assert consumer.position((topic, 0)) == 0
        assert [record.value for record in consumer.poll(LIMIT_S)] == [LARGE]
        # The download of the second value may have begun.
        consumer.seek((topic, 0), 0)
        assert [record.value for _ in range(2) for record in consumer.poll(LIMIT_S)] == [LARGE, LARGE[::-1]]


def test_a_consumer_without_the_setting_raises_unless_it_asks_for_claim_checks(
    config: ottla.ClientConfig, topic: str
) -> None:
    send(config, topic, b"small", LARGE)
    with sync.Consumer(config.bootstrap, group_id=topic) as consumer:
        consumer.assign([(topic, 0)])
        assert consumer.poll(LIMIT_S)[0].value == b"small"
        for _ in range(2):
            with pytest.raises(ottla.UnreadableRecordsError, match=r"claim\.check\.url.*resolve_claim_checks=False"):
                consumer.poll(LIMIT_S)
    with sync.Consumer(config.bootstrap, group_id=topic, resolve_claim_checks=False) as consumer:
        consumer.assign([(topic, 0)])
        assert has_claim_check(consumer.poll(LIMIT_S)[0])


def forged(key: str, size: object = 1, headers: Any = (VERSION,)) -> Record:
    return Record(0, 0, None, json.dumps({"claim_check": key, "size": size, "sha256": ""}).encode(), tuple(headers))


def test_forged_claim_checks_are_refused() -> None:
    def dead_letter(headers: Any, origin: str) -> Any:
        return dead_letter_headers(headers, RecordOrigin(origin, 0, 0, 0, "g"), FailureReason())

    def retry(headers: Any, origin: str) -> Any:
        step = RetryTopicStep(ottla.RetryTopics(), origin, 0)
        return step.headers(headers, RecordOrigin(origin, 0, 0, 0, "g"), FailureReason(), 0)

    store, secret = ValueStore(ottla.ClientConfig({"claim.check.url": "file:///values"})), f"secret/{NAME}"
    origins = retry(dead_letter([VERSION], "secret"), "secret")
    assert store.accept("g.dead-letters", forged(f"open/{NAME}", headers=dead_letter(origins, "open")))
    for topic, record in [
        *(("open", forged(key)) for key in (secret, f"open/../{secret}", f"opens/{NAME}", f"open/{NAME}\n")),
        *(("open", forged(f"open/{NAME}", size)) for size in (-1, 1 << 40, "1")),
        *(("open", forged(f"open/{NAME}", headers=[(HEADER, version)])) for version in (b"2", b"\xff", None)),
        ("open", forged("")._replace(value=b'{"claim_check":"","x":' + b"[" * 100_000)),
        ("open", forged(secret, headers=origins)),
        ("open-dlt", forged(secret, headers=origins)),
        ("open-dlt", forged(secret, headers=retry(origins, "open"))),
        ("g.dead-letters", forged(secret, headers=dead_letter(origins, "open"))),
        ("g.dead-letters", forged(f"../{NAME}", headers=dead_letter([VERSION], ".."))),
    ]:
        with pytest.raises(ottla.ClaimCheckError, match="refused"):
            store.accept(topic, record)
    assert not has_claim_check(forged(secret, headers=[]))
    assert not has_claim_check(forged(secret)._replace(value=None))


@pytest.mark.parametrize(("url", "size"), [("s3://me:hunter2@b", 1), ("s3://b", "1G"), ("s3://b", 0), (None, 1)])
def test_invalid_settings(url: str | None, size: object) -> None:
    with pytest.raises(ottla.ClientConfigError, match=r"claim\.check") as raised:
        ottla.ClientConfig({"claim.check.url": url, "claim.check.max.bytes": size})
    assert "hunter2" not in str(raised.value)


def test_other_clients_import_no_object_store() -> None:
    program = "import sys, ottla; ottla.App; ottla.Producer(ottla.ClientConfig()); print(*sys.modules)"
    assert "object_store" not in subprocess.check_output([sys.executable, "-c", program], text=True)


def test_the_page(
    ottla_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(command: str, text: str = "") -> str:
        result = CliRunner().invoke(app, command.split()[1:], input=text)
        assert result.exit_code == 0, result.output
        return re.sub(r"/[0-9a-f]{32}", "/", result.stdout)

    create, program, expire, consume, printed = examples("python/large/")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OTTLA_BOOTSTRAP", ottla_cluster.grpc)
    run(create)
    exec(program, {})
    assert "20000000" in capsys.readouterr().out.splitlines()
    subprocess.run(expire.split(), check=True)
    assert run(consume) == re.sub(r"/[0-9a-f]{32}", "/", printed)


def test_a_state_reads_and_writes_large_values(config: ottla.ClientConfig, ottla_cluster: Cluster, topic: str) -> None:
    jobs = ottla_cluster.topic(configs={"max.message.bytes": LIMIT})
    with sync.State(topic, config, allow_expiry=True) as state:
        state.update(b"k", lambda _: LARGE)
        state.update(b"k", lambda old: ottla.Change(old and old[::-1]).send(jobs, old))
        assert state.get(b"k") == LARGE[::-1]
    assert read(config, jobs, 1)[0].value == LARGE
    with (
        sync.State(topic, ottla_cluster.grpc, allow_expiry=True) as state,
        pytest.raises(ottla.ClaimCheckError, match=r"set claim\.check\.url"),
    ):
        state.update(b"k", lambda old: old and old + b"!")
