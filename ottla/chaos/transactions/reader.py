"""Reads the topics of the transactions with read_committed."""

import asyncio
from bisect import bisect_left
from collections import defaultdict

from ottla.chaos.clients.libraries import new_consumer
from ottla.chaos.clients.ports import ClientSetup, MemberPositions
from ottla.chaos.clients.recorded import ERROR_PAUSE_S
from ottla.chaos.history import ERROR_MAX, CommittedPollOp
from ottla.chaos.recorder import HistoryRecorder
from ottla.client.errors import ClientError


class CommittedReader:
    """Records what it receives, and keeps it as the input of processors."""

    def __init__(self, name: str, recorder: HistoryRecorder) -> None:
        self.name = name
        self._recorder = recorder
        self.values: set[str] = set()
        self._records: dict[tuple[str, int], list[tuple[int, str]]] = defaultdict(list)

    def records_from(self, topic: str, partition: int, offset: int) -> list[tuple[int, str]]:
        """Return the offsets and values that have arrived, from an offset on."""
        records = self._records[topic, partition]
        return records[bisect_left(records, (offset, "")) :]

    async def read_topic(self, setup: ClientSetup) -> None:
        """Read one topic from its start until cancelled."""
        recorder, topic = self._recorder, setup.topic
        consumer = new_consumer(setup, MemberPositions(f"{self.name}-{topic}", recorder))
        try:
            await consumer.connect()
            while True:
                try:
                    records = await consumer.poll_values()
                except ClientError as error:
                    recorder.record(CommittedPollOp(recorder.now(), self.name, topic, (), str(error)[:ERROR_MAX]))
                    await asyncio.sleep(ERROR_PAUSE_S)
                    continue
                if records:
                    recorder.record(CommittedPollOp(recorder.now(), self.name, topic, tuple(records)))
                for partition, offset, value in records:
                    self.values.add(value)
                    self._records[topic, partition].append((offset, value))
        finally:
            await consumer.disconnect()
