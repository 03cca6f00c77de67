"""Fills and drains an outbox."""

import asyncio
from collections.abc import Sequence

from sqlalchemy import Engine
from sqlalchemy.orm import Session

from ottla.database import Outbox
from tests.support.timeouts import LIMIT_S


def drain(outbox: Outbox) -> None:
    """Drain the outbox, as a user's test would."""

    async def work() -> None:
        async with asyncio.timeout(LIMIT_S):
            await outbox.drain()

    asyncio.run(work())


def add(engine: Engine, outbox: Outbox, topic: str, numbers: Sequence[int], keys: int = 5) -> None:
    """Add one record per number to the outbox, in one transaction."""
    with Session(engine) as session, session.begin():
        for number in numbers:
            outbox.add(session, topic, {"number": number}, key=f"key-{number % keys}")
