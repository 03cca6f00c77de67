"""Handlers with values that are too large for their topic."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

import ottla
from ottla.app.large_values import LargeValues
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.errors import ClaimCheckError
from ottla.testing import Cluster
from tests.support.timeouts import LIMIT_S

LARGE = b"large " * 200_000


@pytest.fixture
def config(ottla_cluster: Cluster, tmp_path: Path) -> ottla.ClientConfig:
    settings = {"claim.check.url": f"file://{tmp_path}", "claim.check.max.bytes": 2 * len(LARGE)}
    return ottla.ClientConfig({"bootstrap.servers": ottla_cluster.grpc, **settings})


def test_retries_dead_letters_and_redrives(ottla_cluster: Cluster, config: ottla.ClientConfig, tmp_path: Path) -> None:
    topic, app = ottla_cluster.topic(), ottla.App(ottla_cluster.group(), bootstrap=config)
    sizes = asyncio.Queue[int]()

    @app.listen(topic, retry=ottla.Retry(2, "10ms", in_memory=1, outage_timeout="0s"))
    async def fail(value: bytes) -> None:
        sizes.put_nowait(len(value))
        raise ConnectionError

    async def run() -> None:
        async with asyncio.timeout(LIMIT_S), app, ottla.DeadLetters(app.group, bootstrap=config) as letters:
            await app.send(topic, LARGE, key="key")
            for is_edited in (False, True):
                assert [await sizes.get(), await sizes.get()] == [len(LARGE)] * 2
                while not (entries := await letters.find()):  # noqa: ASYNC110 - it polls the cluster
                    await asyncio.sleep(0.01)
                if is_edited:
                    await letters.edit(entries[0].number, b"edit")
                await letters.redrive(entries)
            assert await sizes.get() == 4
        async with ottla.Consumer(config) as consumer:
            consumer.assign([(f"{app.group}.dead-letters", 0)])
            assert (await consumer.poll(LIMIT_S))[0].value == LARGE

    asyncio.run(run())
    assert len(list(tmp_path.glob("*/*"))) == 1


@pytest.mark.parametrize("suffix", ["-retry", ".again"], ids=["default", "custom"])
def test_retry_topics_results_and_replies(
    ottla_cluster: Cluster, config: ottla.ClientConfig, tmp_path: Path, suffix: str
) -> None:
    topic, results = ottla_cluster.topic(), ottla_cluster.topic()
    app = ottla.App(ottla_cluster.group(), bootstrap=config)

    @app.listen(topic, retry=ottla.RetryTopics(2, "10ms", retry_topic_suffix=suffix), to=results, reply=True)
    async def shout(value: bytes, message: ottla.Message) -> bytes:
        if message.attempt == 1:
            raise ConnectionError
        return value.upper()

    async def run() -> None:
        async with app:
            assert await app.request(topic, LARGE, timeout=LIMIT_S) == LARGE.upper()

    asyncio.run(run())
    assert {path.name for path in tmp_path.iterdir()} == {topic, results, f"{app.group}.replies"}


def test_batches_keep_their_order(ottla_cluster: Cluster, config: ottla.ClientConfig, tmp_path: Path) -> None:
    topic, app = ottla_cluster.topic(), ottla.App(ottla_cluster.group(), bootstrap=config)
    with ottla.sync.Producer(config) as producer:
        producer.send(topic, b"small", key=b"key")
        producer.send(topic, LARGE, key=b"key")
        next(tmp_path.glob("*/*")).unlink()
        for _ in range(5):
            producer.send(topic, LARGE, key=b"key")
    batches: list[Sequence[ottla.Message]] = []

    @app.listen(topic, batch=10, retry=ottla.Retry(backoff="1h", outage_timeout="0s"))
    async def collect(messages: list[ottla.Message]) -> None:
        batches.append(messages)

    async def run() -> None:
        async with app:
            await ottla_cluster.until(lambda: sum(map(len, batches)) == 6, timeout=LIMIT_S)

    asyncio.run(run())
    handled = [(message.offset, message.value == LARGE) for batch in batches for message in batch]
    assert handled == [(0, False), *((offset, True) for offset in range(2, 7))]
    assert max(map(len, batches)) <= 2
    [dead_letter] = ottla_cluster.read(f"{app.group}.dead-letters")
    assert "has expired" in str(dead_letter.headers)


def test_calls_wait_for_memory(config: ottla.ClientConfig) -> None:
    values, began = LargeValues(ValueStore(config)), asyncio.Queue[int]()

    async def hang(message: ottla.Message) -> None:
        began.put_nowait(message.offset)
        await asyncio.Event().wait()

    async def run() -> None:
        value, headers = await values.store.upload("t", LARGE, [])
        messages = [ottla.Message("t", 0, offset, None, value, tuple(headers), 0, 1) for offset in range(3)]
        calls = [asyncio.create_task(values.call(hang, message)) for message in messages]
        async with asyncio.timeout(LIMIT_S):
            assert {await began.get(), await began.get()} == {0, 1}
            assert values._free_bytes == 0
            calls[0].cancel()
            assert await began.get() == 2

    asyncio.run(run())


def test_a_missing_folder_is_an_unreachable_store(tmp_path: Path) -> None:
    """A network share that is not mounted must not look like expired values."""
    folder = tmp_path / "values"
    store = ValueStore(ottla.ClientConfig({"claim.check.url": f"file://{folder}"}))

    async def run() -> None:
        value, headers = await store.upload("t", LARGE, [])
        folder.rename(tmp_path / "elsewhere")
        with pytest.raises(ClaimCheckError) as raised:
            await store.download("t", ottla.Message("t", 0, 0, None, value, tuple(headers), 0, 1))
        assert raised.value.retriable

    asyncio.run(run())
