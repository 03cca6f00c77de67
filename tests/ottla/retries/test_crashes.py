"""A record that crashes its process becomes a dead letter, and no other one."""

import pytest

from ottla.retries.core.key_scheduler import WATCHED_CALLS
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.retry_log_records import RetryRecordType
from tests.ottla.retries.partitions import CrashError, Process

MINUTE_MS = 60_000


@pytest.mark.parametrize("attempts", [1, 3, 10])
@pytest.mark.parametrize("bombs", [1, 2])
def test_only_the_record_that_crashes_its_process_is_given_up(attempts: int, bombs: int) -> None:
    """The neighbours fail a few times, so that some of them wait in the retry log when the process crashes."""
    failed: dict[bytes, int] = {}

    def handle(key: bytes, _now_ms: int) -> Failure | None:
        if key.startswith(b"bomb"):
            raise CrashError
        failed[key] = failed.get(key, 0) + 1
        return Failure() if key.startswith(b"slow") and failed[key] < attempts else None

    neighbours = [b"slow %d" % number for number in range(5)] + [b"%d" % number for number in range(30)]
    partitions = [[*neighbours[:20], b"bomb", *neighbours[20:]], [b"other " + each for each in neighbours]]
    if bombs == 2:
        partitions[1].insert(7, b"bomb 2")
    process = Process(Retry(attempts=attempts), partitions, handle)
    process.run(60 * MINUTE_MS)
    assert sorted(process.dead_letters) == [b"bomb", b"bomb 2"][:bombs]
    assert len(process.done) == 2 * len(neighbours)


def test_a_record_that_was_handled_is_not_suspected() -> None:
    """The record is handled again after each crash, because nothing was committed."""

    def handle(key: bytes, _now_ms: int) -> Failure | None:
        if key == b"bomb":
            raise CrashError
        return None

    process = Process(Retry(attempts=1), [[b"a", b"b", b"bomb"]], handle, concurrency=1)
    while process.crashes < 3:
        process.run(process.now_ms + 1)
    assert process.partitions[0].suspects == [2]


@pytest.mark.level("ci")
def test_a_deployment_that_crashes_on_every_record_loses_none() -> None:
    def handle(_key: bytes, now_ms: int) -> Failure | None:
        if now_ms < 60 * MINUTE_MS:
            raise CrashError
        return None

    process = Process(Retry(attempts=3), [[b"%d" % number for number in range(20)]], handle)
    process.run(90 * MINUTE_MS)
    assert (process.dead_letters, len(process.done)) == ([], 20)


def test_a_record_that_crashes_its_process_is_found_far_behind_a_retry_of_its_key() -> None:
    """Most first attempts are not logged there, and the committed offset has passed the record."""
    bomb = 3 * WATCHED_CALLS

    def handle(_key: bytes, now_ms: int) -> Failure | None:
        if now_ms < MINUTE_MS:
            return Failure(after_ms=MINUTE_MS)
        if len(process.done) == bomb:
            raise CrashError
        return None

    process = Process(Retry(attempts=3), [[b"key"] * (2 * bomb)], handle)
    while process.crashes < 3:
        process.run(process.now_ms + MINUTE_MS)
    assert process.partitions[0].engine.attempts_of(bomb).crashes >= 2
    logged = {mark.offset for _, mark in process.partitions[0].log if mark.kind is RetryRecordType.ATTEMPT}
    assert bomb - 1 not in logged
