"""Reads a topic again from old cursors, because a reader at its end seldom meets compaction, retention or tiering."""

import random
from collections.abc import Iterator
from contextlib import aclosing, suppress
from dataclasses import dataclass, field

from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.reading import OutOfRangeError, ReadClient
from ottla.chaos.storage.written_topics import Entry, WrittenTopic
from ottla.client.errors import ClientError
from ottla.cluster.messaging.reading.cursor import parse_cursor
from ottla.common.clock import wall_ms
from ottla.errors import ErrorCode
from ottla.v1 import messaging_pb2 as pb

TAIL_MAX = 30


@dataclass
class _Replay:
    """One Read call."""

    start: int
    key: bytes | None = None
    deleted: set[int] = field(default_factory=set)
    """The offsets that the call has reported as skipped."""
    records: list[tuple[int, Entry]] = field(default_factory=list)
    end_min: int = 0
    """If the call has caught up, the number of records that were acknowledged before it."""

    @property
    def next_offset(self) -> int:
        return max(self.records[-1][0] + 1 if self.records else self.start, max(self.deleted, default=-1) + 1)


class ReplayClient(ReadClient):
    """Keeps what it reads until the writer has stopped: a record can arrive before its acknowledgement."""

    def __init__(self, topic: WrittenTopic, bootstrap: str, seed: int) -> None:
        super().__init__(ClientSetup("read", bootstrap, topic.name, 1, seed=f"{seed} replays {topic.name}"))
        self._topic = topic
        self._rng = random.Random(self._setup.seed)
        self._cursors: list[tuple[str, int]] = []
        """Each with the offset after the last record that was received or skipped."""
        self._replays: list[_Replay] = []

    async def replay_once(self) -> str:
        """Read from a random cursor, offset or tail to the end. Returns "", or what is wrong with its positions."""
        topic, acknowledged = self._topic, len(self._topic.records)
        (request, start), began_ms = self._random_request(), wall_ms()
        self._replays.append(replay := _Replay(start, request.key if request.key_partition_only else None))
        # Faults cause the other errors.
        with suppress(ClientError):
            try:
                if problem := await self._read_to_end(request, replay):
                    return problem
                replay.end_min = acknowledged
            except OutOfRangeError as error:
                is_deleted = replay.next_offset < topic.start_max or self._is_too_late(request, began_ms)
                if request.skip_deleted or error.reason != ErrorCode.OFFSET_OUT_OF_RANGE.name or not is_deleted:
                    return f"Read refused offset {replay.next_offset} of {topic.name}, which it must serve: {error}"
        return ""

    def _is_too_late(self, request: pb.ReadRequest, began_ms: int) -> bool:
        """Return whether compaction has had the time to remove a tombstone that the reader lacks."""
        limit_ms = self._topic.config.get("delete.retention.ms")
        synced_ms = (parse_cursor(request.cursor).synced_ms or 0) if request.cursor else began_ms
        return limit_ms is not None and wall_ms() - synced_ms > int(limit_ms)

    def _random_request(self) -> tuple[pb.ReadRequest, int]:
        """Return a request, and the lowest offset at which it may start."""
        rng, records = self._rng, self._topic.records
        request = pb.ReadRequest(stop_when_caught_up=True, skip_deleted=rng.random() < 0.5)
        if records and rng.random() < 0.25:
            request.key, request.key_partition_only = rng.choice(records).entry[0] or b"", True
        if rng.random() < 0.25:
            request.tail = rng.randint(0, TAIL_MAX)
            return request, max(len(records) - request.tail, 0)
        start = request.start_offsets[0] = rng.randint(0, len(records))
        if self._cursors and rng.getrandbits(2):
            request.cursor, start = rng.choice(self._cursors)
        return request, start

    async def _read_to_end(self, request: pb.ReadRequest, replay: _Replay) -> str:
        topic, is_tail_start = self._topic, request.HasField("tail")
        async with aclosing(self.read_responses(request)) as responses:
            async for response in responses:
                offset = parse_cursor(response.cursor).positions[0].offset
                if is_tail_start:
                    # One more record may be on its way.
                    if not replay.start <= offset <= max(len(topic.records) + 1 - request.tail, topic.start_max):
                        return f"the last {request.tail} records of {topic.name} do not start at offset {offset}"
                    replay.start, is_tail_start = offset, False
                if response.skipped_partitions:
                    if offset > topic.start_max:
                        return f"Read skipped to offset {offset} of {topic.name}, but {topic.start_max} must be kept"
                    replay.deleted.update(range(replay.next_offset, offset))
                for record in (received.record for received in response.records):
                    value = record.value if record.HasField("value") else None
                    replay.records.append((record.offset, (record.key, value)))
                if replay.key is None:
                    self._cursors.append((response.cursor, replay.next_offset))
                if response.caught_up:
                    break
        return ""

    def problems(self) -> Iterator[str]:
        """Compare all calls with what was written. Retention excuses only the gaps that a call has reported."""
        written = {offset: record.entry for offset, record in enumerate(self._topic.records)}
        retained = set(written)
        if "cleanup.policy" in self._topic.config:
            latest = {key: offset for offset, (key, _) in written.items()}
            retained = {offset for offset in latest.values() if written[offset][1] is not None}
        for replay in self._replays:
            call, last = f"Read from offset {replay.start} of {self._topic.name}", replay.start - 1
            required = {offset for offset in retained - replay.deleted if replay.key in (None, written[offset][0])}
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
