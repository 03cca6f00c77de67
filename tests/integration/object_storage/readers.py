"""Kafka's Java consumer and librdkafka, reading partition 0 of a topic one record at a time.

Both use read_committed, fetch little in advance, and fail instead of resetting their offset.
"""

import subprocess
import time
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from confluent_kafka import Consumer, TopicPartition

from tests.compat.clients import programs
from tests.support.timeouts import LIMIT_S

POLL_MS = 200
SETTINGS = {"isolation.level": "read_committed", "enable.auto.commit": "false", "max.partition.fetch.bytes": "200000"}


class RecordDigest(NamedTuple):
    """crc: of the value."""

    offset: int
    crc: int


class JavaReader:
    """Runs Reader.java, in the group `java`."""

    def __init__(self, settings: dict[str, str], topic: str, folder: Path) -> None:
        java = programs.java(programs.HERE / "java" / "pom.xml", folder / "jars")
        settings = settings | SETTINGS | {"group.id": "java", "auto.offset.reset": "none", "max.poll.records": "1"}
        properties = folder / "reader.properties"
        properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        command = [*java, str(Path(__file__).with_name("Reader.java")), str(properties), topic]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def subscribe(self) -> None:
        self._call("subscribe")

    def commit_and_leave(self) -> None:
        self._call("commit-and-leave")

    def seek(self, offset: int) -> None:
        self._call(f"seek {offset}")

    def offset_for_time(self, timestamp_ms: int) -> int:
        return self._call(f"offset-for-time {timestamp_ms}")[0]

    def poll(self) -> RecordDigest | None:
        numbers = self._call(f"poll {POLL_MS}")
        return RecordDigest(*numbers) if numbers else None

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()

    def _call(self, command: str) -> list[int]:
        assert self._process.stdout is not None
        print(command, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        assert line, f"the Java consumer has failed in `{command}`; see the captured stderr"
        return [int(word) for word in line.split()]


class LibrdkafkaReader:
    """A consumer in this process, in the group `librdkafka`."""

    def __init__(self, settings: dict[str, str], topic: str) -> None:
        self._topic = topic
        small_queue = {"queued.min.messages": 1, "fetch.queue.backoff.ms": 5}
        self._consumer = Consumer(
            {**settings, **SETTINGS, **small_queue, "group.id": "librdkafka", "auto.offset.reset": "error"}
        )

    def subscribe(self) -> None:
        self._consumer.subscribe([self._topic])

    def commit_and_leave(self) -> None:
        self._consumer.commit(asynchronous=False)
        self._consumer.unsubscribe()

    def seek(self, offset: int) -> None:
        self._consumer.assign([TopicPartition(self._topic, 0, offset)])

    def offset_for_time(self, timestamp_ms: int) -> int:
        (partition,) = self._consumer.offsets_for_times([TopicPartition(self._topic, 0, timestamp_ms)], LIMIT_S)
        assert partition.error is None
        return partition.offset

    def poll(self) -> RecordDigest | None:
        if (message := self._consumer.poll(POLL_MS / 1000)) is None:
            return None
        assert message.error() is None
        return RecordDigest(message.offset() or 0, crc32(message.value() or b""))

    def close(self) -> None:
        self._consumer.close()


Reader = JavaReader | LibrdkafkaReader


def expect_records(reader: Reader, expected: list[RecordDigest]) -> None:
    """Check that these are the reader's next records."""
    deadline_s = time.monotonic() + LIMIT_S
    for record in expected:
        while (received := reader.poll()) is None:
            assert time.monotonic() < deadline_s, f"{record} has not arrived"
        assert received == record, f"{received} has arrived instead of {record}"
