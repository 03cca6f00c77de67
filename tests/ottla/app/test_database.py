"""Dead letters are copied into a database while the app serves."""

import asyncio
from pathlib import Path

from ottla import App, DeadLetter
from ottla.database import Database, DeadLetterTable
from ottla.test_cluster.cluster import Cluster
from tests.support.timeouts import LIMIT_S


def test_dead_letters_can_be_asked_for_in_a_database(ottla_cluster: Cluster, tmp_path: Path) -> None:
    topic, group = ottla_cluster.topic(), ottla_cluster.group()
    database = Database(f"sqlite:///{tmp_path}/letters.db")
    app = App(group, bootstrap=ottla_cluster.grpc, dead_letters=database)

    @app.listen(topic)
    async def charge(value: str) -> None:
        raise DeadLetter(f"nobody wants {value}")

    async def work() -> None:
        ottla_cluster.send(topic, ["apples", "pears"])
        dead_letters = DeadLetterTable(database)

        async def are_copied() -> bool:
            return len(await dead_letters.find(group=group)) == 2

        async with app:
            await ottla_cluster.until(are_copied, timeout=LIMIT_S)
        found = await dead_letters.find(group=group, exception="pears")
        assert [each.dead_letter.value for each in found] == [b"pears"]
        await database.close()

    asyncio.run(work())
