"""Keeps the database's copy of a dead-letter topic up to date."""

import logging
from collections.abc import Sequence

from ottla.client.consumer import FOREVER_S, Consumer
from ottla.client.records import ConsumerRecord
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.database.database import Database
from ottla.database.dead_letters import DeadLetterTable
from ottla.database.outage import repeat_until_cancelled
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import DeadLetterDecision, DeadLetterRecord, read

log = logging.getLogger("ottla")


class Copier:
    """Copies a group's dead letters, and the decisions about them, to a database. The topic remains the
    source of truth.
    """

    def __init__(self, database: Database, group: str, bootstrap: BootstrapOrConfig = None) -> None:
        self._database = database
        self._dead_letters = DeadLetterTable(database)
        self._group = group
        self._topic = topic_names.dead_letters(group)
        self._bootstrap = bootstrap

    async def run(self) -> None:
        """Copy until cancelled. Logs every error, and tries again."""
        what = f"the dead letters in {self._topic} cannot be copied to {self._database}"
        await repeat_until_cancelled(what, self._copy)

    async def _copy(self) -> None:
        """Copy until the topic turns out to be a new one."""
        position = await self._dead_letters.position(self._group)
        # A new topic may have grown beyond the position, so the newest copied dead letter is read again, and compared.
        stored = await self._dead_letters.find(group=self._group, status=None, newest_first=True, limit=1)
        known = [each.dead_letter for each in stored]
        next_offset = known[0].number if known else position
        async with Consumer(self._bootstrap, resolve_claim_checks=False).with_placeholders() as consumer:
            consumer.assign([(self._topic, 0)], start=next_offset)
            while True:
                records = await consumer.poll(FOREVER_S)
                if not records:
                    continue
                if records[0].offset < next_offset or any(_has_replaced(records[0], each) for each in known):
                    log.warning("%s was recreated: the copy of its previous content is deleted", self._topic)
                    await self._dead_letters.forget(self._group, position)
                    return
                next_offset = records[-1].offset + 1
                await self._dead_letters.take(self._group, position, _entries(records), next_offset)
                position = max(position, next_offset)


def _has_replaced(record: ConsumerRecord, dead_letter: DeadLetterRecord) -> bool:
    return record.offset == dead_letter.number and record.timestamp_ms != dead_letter.died_ms


def _entries(records: Sequence[ConsumerRecord]) -> list[DeadLetterRecord | DeadLetterDecision]:
    """Parse the records, and leave out those that were written by hand."""
    entries = (read(record.offset, record.timestamp_ms, record.key, record.value, record.headers) for record in records)
    return [entry for entry in entries if entry is not None]
