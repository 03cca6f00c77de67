"""Runs librdkafka's share consumer in a child process, so that the test can kill it with SIGKILL."""

import asyncio
from collections import defaultdict

from ottla.chaos.clients.kafka_process import KafkaProcess, process_settings
from ottla.chaos.clients.ports import POLL_S, ClientSetup
from ottla.chaos.history import Delivery, ShareFetchOp
from ottla.chaos.shares.worker import KILLED, Decisions, MemberKilledError, ShareWorker
from ottla.client.errors import ClientError

COMMIT_TIMEOUT_S = 10.0
ERROR_PAUSE_S = 0.02


class KafkaShareConsumer:
    """Commits the acknowledgements after each poll. The library cannot renew locks."""

    def __init__(self, setup: ClientSetup, worker: ShareWorker) -> None:
        self._setup = setup
        self._worker = worker
        self._settings = process_settings(setup.bootstrap) | {
            "group.id": setup.group,
            "share.acknowledgement.mode": "explicit",
            **setup.consumer_config,
        }
        # The share consumer refuses this setting.
        del self._settings["allow.auto.create.topics"]
        self._process = KafkaProcess("shares", COMMIT_TIMEOUT_S)
        self._empty_at = worker.now()
        """When the library last had no records. It does not tell when a fetch began, so this stands for that time."""

    async def consume(self) -> None:
        """Return when the member has left. Raises MemberKilledError, and ClientError if it cannot start or close."""
        worker, partitions = self._worker, range(self._setup.partitions)
        try:
            await self._process.call("connect", self._settings, self._setup.topic)
            while not worker.must_close:
                try:
                    if decisions := await worker.process(await self._poll()):
                        await self._commit(decisions)
                except ClientError as error:
                    worker.fetch_failed(self._empty_at, partitions, str(error))
                    await asyncio.sleep(ERROR_PAUSE_S)
            await self._process.call("close")
            # The library may have had a fetch in flight.
            worker.fetch_failed(self._empty_at, partitions, "the client was closed")
        except MemberKilledError:
            worker.fetch_failed(self._empty_at, partitions, KILLED)
            raise
        finally:
            await self._process.kill()

    async def _poll(self) -> list[ShareFetchOp]:
        start, records = self._worker.now(), defaultdict(list)
        if not (messages := await self._process.call("poll", 0)):
            self._empty_at = start
            messages = await self._process.call("poll", POLL_S)
        for partition, *record in messages:
            records[partition].append(Delivery(*record))
        return [self._worker.received(self._empty_at, partition, records[partition]) for partition in records]

    async def _commit(self, decisions: Decisions) -> None:
        acknowledgements = [
            (fetch.partition, record.offset, name)
            for fetch, names in decisions.items()
            for record, name in zip(fetch.records, names, strict=True)
        ]
        with self._worker.acknowledging(decisions) as results:
            for partition, error in await self._process.call("commit", acknowledgements):
                results[partition] = "info" if error else "ok", error
