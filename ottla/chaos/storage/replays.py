"""Reads a topic again from old cursors, because a reader at its end seldom meets compaction, retention or tiering."""

import random
from collections.abc import Iterator
from contextlib import aclosing, suppress
from dataclasses import dataclass, field

from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.reading import OutOfRangeError, ReadClient
from ottla.chaos.storage.written_topics import Entry, WrittenTopic
from ottla.client.errors import ClientError
from ottla.errors import ErrorCode
from ottla.v1 import messaging_pb2 as pb


@dataclass
class _Replay:
    """One Read call."""

    start: int
    records: list[tuple[int, Entry]] = field(default_factory=list)
    end_min: int = 0
    """If the call has caught up, the number of records that were acknowledged before it."""

    @property
    def next_offset(self) -> int:
        return self.records[-1][0] + 1 if self.records else self.start


class ReplayClient(ReadClient):
    """Keeps what it reads until the writer has stopped: a record can arrive before its acknowledgement."""

    def __init__(self, topic: WrittenTopic, bootstrap: str, seed: int) -> None:
        super().__init__(ClientSetup("read", bootstrap, topic.name, 1, seed=f"{seed} replays {topic.name}"))
        self._topic = topic
        self._rng = random.Random(self._setup.seed)
        self._cursors: list[tuple[str, int]] = []
        """Each with the offset after the last record that was received."""
        self._replays: list[_Replay] = []

    async def replay_once(self) -> str:
        """Read from a random cursor or offset to the end. Returns "", or what is wrong with a refusal."""
        topic, acknowledged = self._topic, len(self._topic.records)
        cursor, start = "", self._rng.randint(0, acknowledged)
        if self._cursors and self._rng.getrandbits(2):
            cursor, start = self._rng.choice(self._cursors)
        request = pb.ReadRequest(cursor=cursor, start_offsets={0: start}, stop_when_caught_up=True)
        self._replays.append(replay := _Replay(start))
        # Faults cause the other errors.
        with suppress(ClientError):
            try:
                await self._read_to_end(request, replay)
                replay.end_min = acknowledged
            except OutOfRangeError as error:
                if error.reason != ErrorCode.OFFSET_OUT_OF_RANGE.name or replay.next_offset >= topic.start_max:
                    return f"Read refused offset {replay.next_offset} of {topic.name}, which must be kept: {error}"
        return ""

    async def _read_to_end(self, request: pb.ReadRequest, replay: _Replay) -> None:
        async with aclosing(self.read_responses(request)) as responses:
            async for response in responses:
                for record in (each.record for each in response.records):
                    value = record.value if record.HasField("value") else None
                    replay.records.append((record.offset, (record.key, value)))
                self._cursors.append((response.cursor, replay.next_offset))
                if response.caught_up:
                    return

    def problems(self) -> Iterator[str]:
        """Compare all calls with what was written. Retention excuses no gap, because it must end the call."""
        written = {offset: record.entry for offset, record in enumerate(self._topic.records)}
        required = set(written)
        if "cleanup.policy" in self._topic.config:
            latest = {key: offset for offset, (key, _) in written.items()}
            required = {offset for offset in latest.values() if written[offset][1] is not None}
        for replay in self._replays:
            call, last = f"Read from offset {replay.start} of {self._topic.name}", replay.start - 1
            for offset, entry in replay.records:
                if offset <= last:
                    yield f"{call} returned offset {offset} after {last}"
                elif entry != written.get(offset):
                    yield f"{call} returned {entry} at offset {offset}, not {written.get(offset)}"
                elif skipped := required.intersection(range(last + 1, offset)):
                    yield f"{call} skipped offset {min(skipped)}"
                last = offset
            if skipped := required.intersection(range(last + 1, replay.end_min)):
                yield f"{call} caught up without offset {min(skipped)}, which was acknowledged before the call"
