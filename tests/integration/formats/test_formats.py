"""Nodes and clients of this version continue with the data of every earlier release."""

import asyncio
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import ottla
from ottla.client.records import TopicPartition
from ottla.common.formats import LEVEL_OF_0_1_0
from ottla.local.cluster import LocalCluster
from ottla.v1 import admin_pb2
from tests.integration.conftest import running
from tests.integration.formats import contents
from tests.integration.groups_lab import until
from tests.integration.operations.commands import ottla as command
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("ci")

RECORDED = sorted(Path(__file__).parent.glob("*.tar.xz"))


@pytest.fixture(params=RECORDED, ids=lambda path: path.name.removesuffix(".tar.xz"), scope="module")
def recorded(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Three nodes of this version on the data of an earlier one."""
    folder = tmp_path_factory.mktemp("recorded") / "cluster"
    with tarfile.open(request.param) as packed:
        packed.extractall(folder, filter="data")
    yield from running(folder)


def test_records_offsets_and_settings_are_there(recorded: LocalCluster) -> None:
    async def check() -> None:
        async with ottla.Admin(recorded.bootstrap) as admin, ottla.Consumer(recorded.bootstrap) as consumer:
            consumer.assign([("orders", 0), ("orders", 1), ("prices", 0), ("reminders", 0)], start="earliest")
            found: dict[str, list[ottla.ConsumerRecord]] = {"orders": [], "prices": [], "reminders": []}
            async with asyncio.timeout(LIMIT_S):
                while len(found["orders"]) < len(contents.ORDERS) or len(found["reminders"]) < 2:
                    for record in await consumer.poll(1.0):
                        found[record.topic].append(record)
            assert sorted(int(each.value or b"") for each in found["orders"]) == list(contents.ORDERS)
            assert {each.headers for each in found["orders"]} == {(("shop", b"north"),)}
            assert {each.key: each.value for each in found["prices"]} == {
                article.encode(): price.encode() for article, price in contents.PRICES.items()
            }
            assert [each.value for each in found["reminders"]] == [b"published", contents.DELAYED.encode()]
            (quota,) = await admin.client_quotas({"client-id": "shop"})
            assert list(quota.rates.values()) == [contents.QUOTA]
            group = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name="billing")
            assert contents.SESSION_MS in {each.value for each in await admin.configs(group)}
        async with ottla.Consumer(recorded.bootstrap, group_id="billing") as consumer:
            where = TopicPartition("orders", 0)
            found_offset = (await consumer.committed([where]))[where]
            assert found_offset is not None
            assert (found_offset.offset, found_offset.metadata) == (contents.COMMITTED, contents.METADATA)

    asyncio.run(check())
    assert f"metadata level {LEVEL_OF_0_1_0}" in command(recorded, "cluster describe")
    assert "stock" in command(recorded, "groups list")
    command(recorded, "cluster check --wait 60s")


async def test_the_app_handles_what_its_earlier_version_had_not_finished(recorded: LocalCluster) -> None:
    app = ottla.App("shop", bootstrap=recorded.bootstrap)
    attempts: dict[int, int] = {}

    @app.listen("orders")
    async def handle(order: int, message: ottla.Message) -> None:
        attempts[order] = message.attempt

    redriven = {*contents.DEAD, contents.NEW_VALUE} - {contents.DISCARDED, contents.EDITED}
    async with app, ottla.DeadLetters("shop", bootstrap=recorded.bootstrap) as dead_letters:
        before = {contents.UNFINISHED, *contents.RETRIED}
        await until(lambda: attempts.keys() == before, "the unfinished orders are handled")
        assert {order: attempts[order] for order in contents.RETRIED} == dict.fromkeys(contents.RETRIED, 2)
        assert await dead_letters.redrive(await dead_letters.find()) == len(redriven)
        await until(lambda: attempts.keys() == before | redriven, "the dead letters are handled")
