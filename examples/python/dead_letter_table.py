"""Searches the copy of a group's dead letters in a database."""

import asyncio
from datetime import UTC, datetime, timedelta

from ottla.database import Database, DeadLetterTable


async def show(url: str) -> None:
    database = Database(url)
    letters = DeadLetterTable(database)
    yesterday = datetime.now(UTC) - timedelta(days=1)
    for found in await letters.find(group="billing", exception="timeout", since=yesterday):
        print(found.dead_letter.number, found.dead_letter.key, found.dead_letter.reason.message)
    await database.close()


asyncio.run(show("sqlite:///orders.db"))
