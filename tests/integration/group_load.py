"""A group of real clients that reads and commits, and a record of its responses (G1, G2, G3).

Threads, because that is what the clients are made for.
"""

import struct
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from confluent_kafka import Consumer as ConfluentConsumer
from confluent_kafka import KafkaException, TopicPartition
from kafka import KafkaConsumer
from kafka.consumer.subscription_state import ConsumerRebalanceListener
from kafka.errors import KafkaError
from kafka.structs import OffsetAndMetadata
from kafka.structs import TopicPartition as PythonTopicPartition

SESSION_MS = 6_000
POLL_S = 0.2
# If a shorter poll abandons a join, kafka-python's member may never rejoin.
PYTHON_POLL_MS = 1000
COMMIT_EVERY = 20
# librdkafka's serialized group metadata: a magic word, then the generation.
GENERATION = struct.Struct("<7xi")
TOLD_COMMITS = 12
"""How many of a partition's last commits a failure message shows."""


class Commit(NamedTuple):
    """An acknowledged commit. at_s: monotonic; the commits of two members may be acknowledged out of order."""

    at_s: float
    member: str
    generation: int
    offset: int


class Account:
    """The group's reads and commits, for the partitions of one topic."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.committed: dict[int, int] = defaultdict(int)
        self._commits: dict[int, deque[Commit]] = defaultdict(lambda: deque(maxlen=TOLD_COMMITS))
        self.read: dict[int, set[int]] = defaultdict(set)
        self.commits = 0
        self.committers: set[str] = set()
        self._owners: dict[tuple[int, int], str] = {}
        self._failures: list[str] = []

    def seen(self, partition: int, offset: int) -> None:
        """A record was read."""
        with self._lock:
            self.read[partition].add(offset)

    def acknowledged(self, name: str, generation: int, offsets: dict[int, int]) -> None:
        """A commit was acknowledged. A partition's owner resumes at the previous owner's committed offset, and members
        commit only partitions that they own, so an offset never decreases.
        """
        with self._lock:
            self.commits += 1
            self.committers.add(name)
            for partition, offset in offsets.items():
                owner = self._owners.get((generation, partition))
                commits = self._commits[partition]
                last = commits[-1] if commits else None
                commits.append(Commit(time.monotonic(), name, generation, offset))
                if owner != name:
                    self._failures.append(f"{name} commits partition {partition} of {owner} in generation {generation}")
                elif last is not None and generation >= last.generation and offset < last.offset:
                    self._failures.append(f"partition {partition} goes back: {[*commits]}")
                self.committed[partition] = max(self.committed[partition], offset)

    def owns(self, name: str, generation: int, partitions: Iterable[int]) -> None:
        """A member was given partitions."""
        with self._lock:
            for each in partitions:
                owner = self._owners.setdefault((generation, each), name)
                if owner != name:
                    self._failures.append(f"partition {each} belongs to {owner} and {name} in generation {generation}")

    def known(self) -> dict[int, int]:
        """The acknowledged offsets."""
        with self._lock:
            return dict(self.committed)

    def fetched(self, known: dict[int, int], found: dict[int, int]) -> None:
        """Check offsets that were fetched after `known` was acknowledged."""
        with self._lock:
            self._failures += [
                f"partition {each}: {known.get(each, 0)} was acknowledged, {offset} is fetched at "
                f"{time.monotonic()}, after {[*self._commits[each]]}"
                for each, offset in found.items()
                if offset < known.get(each, 0)
            ]

    def check(self) -> None:
        """Raise AssertionError if a guarantee was violated."""
        assert not self._failures, self._failures

    def check_nothing_skipped(self, ends: dict[int, int]) -> None:
        """Check that some member has read every record up to the end offsets."""
        for partition, end in ends.items():
            missing = set(range(end)) - self.read[partition]
            assert not missing, f"partition {partition}: {sorted(missing)[:10]} were skipped"


class Member(threading.Thread):
    """A client that runs until `stop`, or fails with `error`."""

    def __init__(self, bootstrap: str, group: str, topic: str, account: Account, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self.bootstrap, self.group, self.topic, self.account = bootstrap, group, topic, account
        self.error: BaseException | None = None
        self.ending = threading.Event()

    def run(self) -> None:
        try:
            self.consume()
        except BaseException as error:  # noqa: BLE001 - told by `stop`
            self.error = error

    def consume(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        """Stop the thread, and raise its error if it failed."""
        self.ending.set()
        self.join(60)
        assert not self.is_alive(), f"{self.name} does not end"
        if self.error is not None:
            raise self.error


class ConfluentMember(Member):
    """A member that uses librdkafka."""

    def consume(self) -> None:
        consumer = ConfluentConsumer(
            {
                "bootstrap.servers": self.bootstrap,
                "group.id": self.group,
                "client.id": self.name,
                "session.timeout.ms": SESSION_MS,
                "heartbeat.interval.ms": 500,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "log_level": 0,
            }
        )
        unacknowledged: dict[int, int] = {}

        def revoked(consumer: Any, _: list[Any]) -> None:
            # Commit now: by this member's next regular commit, the next owner will have committed higher offsets.
            self._commit(consumer, unacknowledged)

        def lost(_: Any, __: list[Any]) -> None:
            unacknowledged.clear()

        consumer.subscribe([self.topic], on_assign=self._assigned, on_revoke=revoked, on_lost=lost)
        try:
            while not self.ending.is_set():
                message = consumer.poll(POLL_S)
                offset: int | None = COMMIT_EVERY
                if message is not None and message.error() is None:
                    partition, offset = message.partition(), message.offset()
                    assert partition is not None
                    assert offset is not None
                    self.account.seen(partition, offset)
                    unacknowledged[partition] = offset + 1
                if (offset or 0) % COMMIT_EVERY == 0:
                    self._commit(consumer, unacknowledged)
        finally:
            consumer.close()

    def _assigned(self, consumer: Any, partitions: list[Any]) -> None:
        self.account.owns(self.name, _generation(consumer), [each.partition for each in partitions])

    def _commit(self, consumer: Any, offsets: dict[int, int]) -> None:
        """Commit the offsets without retrying. If the commit fails, the partition's next owner rereads the records."""
        wanted = [TopicPartition(self.topic, each, offset) for each, offset in offsets.items()]
        if not wanted:
            return
        offsets.clear()
        generation = _generation(consumer)
        try:
            done = consumer.commit(offsets=wanted, asynchronous=False)
        except KafkaException:
            return
        kept = {each.partition: each.offset for each in done if each.error is None}
        self.account.acknowledged(self.name, generation, kept)


def _generation(consumer: Any) -> int:
    (generation,) = GENERATION.unpack_from(consumer.consumer_group_metadata()[0:11])
    return int(generation)


class PythonMember(Member, ConsumerRebalanceListener):  # type: ignore[misc]
    """A member that uses kafka-python."""

    def consume(self) -> None:
        self._consumer = consumer = KafkaConsumer(
            bootstrap_servers=self.bootstrap.split(","),
            group_id=self.group,
            client_id=self.name,
            session_timeout_ms=SESSION_MS,
            heartbeat_interval_ms=500,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
        )
        # For five minutes, kafka-python ignores a subscription made during its first Metadata request.
        consumer.partitions_for_topic(self.topic)
        consumer.subscribe([self.topic], listener=self)
        try:
            while not self.ending.is_set():
                try:
                    found = consumer.poll(timeout_ms=PYTHON_POLL_MS, max_records=COMMIT_EVERY)
                except KafkaError:
                    # kafka-python raises if it is given a coordinator that is no longer in its metadata.
                    continue
                for where, records in found.items():
                    for record in records:
                        self.account.seen(where.partition, record.offset)
                if found:
                    self._commit({where.partition: found[where][-1].offset + 1 for where in found})
        finally:
            consumer.close()

    def on_partitions_revoked(self, revoked: Any) -> None:
        """There is nothing to commit, because every poll is committed at once."""

    def on_partitions_assigned(self, assigned: Any) -> None:
        self.account.owns(self.name, self._generation(), [each.partition for each in assigned])

    def _commit(self, offsets: dict[int, int]) -> None:
        wanted = {
            PythonTopicPartition(self.topic, each): OffsetAndMetadata(offset, "", -1)
            for each, offset in offsets.items()
        }
        generation = self._generation()
        try:
            self._consumer.commit(wanted)
        except KafkaError:
            return
        self.account.acknowledged(self.name, generation, offsets)

    def _generation(self) -> int:
        return int(self._consumer._coordinator._generation.generation_id)


def until(condition: Callable[[], bool], what: str, limit_s: float = 60.0) -> None:
    """Wait for other threads. Raises AssertionError."""
    deadline_s = time.monotonic() + limit_s
    while not condition():
        assert time.monotonic() < deadline_s, f"{what} did not come about within {limit_s:g} s"
        time.sleep(0.02)
