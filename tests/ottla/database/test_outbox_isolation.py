"""Neither busy threads, nor another topic, nor another service's outbox delay a row."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from sqlalchemy import Engine, select

from ottla import App, Producer
from ottla.database import Database, Outbox
from ottla.database.tables import outbox as table
from ottla.test_cluster.cluster import Cluster
from tests.support.outbox import add, drain
from tests.support.timeouts import LIMIT_S


def unsent_topics(engine: Engine) -> list[str]:
    with engine.connect() as connection:
        return list(connection.scalars(select(table.c.topic)))


def test_each_name_sends_only_its_own_rows(database: Database, engine: Engine, ottla_cluster: Cluster) -> None:
    web, worker = (Outbox(database, ottla_cluster.grpc, name=name) for name in ("web", "worker"))
    of_web, of_worker = ottla_cluster.topic(), ottla_cluster.topic()
    add(engine, web, of_web, [1])
    add(engine, worker, of_worker, [2])
    drain(worker)
    assert unsent_topics(engine) == [of_web]


def test_a_stuck_topic_and_busy_threads_delay_no_other_row(
    database: Database, engine: Engine, ottla_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    outbox, stuck, healthy = Outbox(database, ottla_cluster.grpc), ottla_cluster.topic(), ottla_cluster.topic()
    app, send, released = (
        App("web", bootstrap=ottla_cluster.grpc, lifespan=outbox.running),
        Producer.send_and_wait,
        threading.Event(),
    )

    async def hang_if_stuck(producer: Producer, topic: str, *args: Any, **options: Any) -> object:
        return await (asyncio.Event().wait() if topic == stuck else send(producer, topic, *args, **options))

    async def run() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        async with app, asyncio.timeout(LIMIT_S):
            loop.run_in_executor(None, released.wait, LIMIT_S)
            while healthy in unsent_topics(engine) or not app.health().outbox_age_s:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            released.set()
            assert app.health().ready
            assert 'ottla_app_outbox_age_seconds{outbox="default"}' in app.metrics()

    monkeypatch.setattr(Producer, "send_and_wait", hang_if_stuck)
    add(engine, outbox, stuck, range(501))
    add(engine, outbox, healthy, [1])
    asyncio.run(run())
    assert len(ottla_cluster.read(healthy)) == 1
