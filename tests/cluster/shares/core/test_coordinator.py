"""The compare-and-set of the share coordinator, and its records."""

import random
from uuid import UUID

import pytest
from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.shares.core import coordinator as module
from ottla.cluster.shares.core.coordinator import ShareCoordinator, StateVersion
from ottla.cluster.shares.core.errors import FencedStateEpochError, TooManySharePartitionsError
from ottla.cluster.shares.core.records import (
    DeliveryState,
    SharePartitionKey,
    ShareSnapshot,
    ShareStateRecord,
    StateBatch,
    decode_record,
)
from ottla.common.formats import UnknownFormatError

KEY = SharePartitionKey("größe", UUID(int=7), 3)
BATCHES = [StateBatch(11, 12, DeliveryState.ACKNOWLEDGED, 1), StateBatch(14, 14, DeliveryState.AVAILABLE, 2)]


def successor(version: StateVersion, start_offset: int = 10, leader_epoch: int = 5) -> ShareSnapshot:
    state_epoch, snapshot_epoch = version.successor()
    return ShareSnapshot(snapshot_epoch, state_epoch, leader_epoch, start_offset, 1, 2, BATCHES, [(3, 0), (5, 12)])


class Harness:
    def __init__(self) -> None:
        self.coordinator = ShareCoordinator(random.Random(1))
        self.log: list[ShareStateRecord] = []

    @property
    def version(self) -> StateVersion:
        return self.coordinator.state_of(KEY).version

    def write(self, expected: StateVersion, snapshot: ShareSnapshot | None, key: SharePartitionKey = KEY) -> None:
        step = self.coordinator.write(key, expected, snapshot)
        self.log += step.records
        self.coordinator.replay(step.records)
        if step.on_commit is not None:
            step.on_commit()


def test_of_two_writers_that_have_read_one_version_only_the_first_succeeds() -> None:
    harness = Harness()
    for _ in range(2):
        version = harness.version
        harness.write(version, successor(version, 10))
        harness.write(version, successor(version, 10))
        with pytest.raises(FencedStateEpochError):
            harness.write(version, successor(version, 11))
    assert len(harness.log) == 2, "a repetition is not stored again"


def test_an_earlier_leader_cannot_write_even_with_the_present_version() -> None:
    harness = Harness()
    harness.write(harness.version, successor(harness.version, leader_epoch=5))
    with pytest.raises(FencedStateEpochError):
        harness.write(harness.version, successor(harness.version, leader_epoch=4))


def test_late_writes_neither_bring_a_deleted_state_back_nor_change_its_successor() -> None:
    harness = Harness()
    absent = harness.version
    harness.write(absent, successor(absent))
    created = harness.version
    harness.write(created, None)
    with pytest.raises(FencedStateEpochError):
        harness.write(absent, successor(absent))
    harness.write(harness.version, successor(harness.version))
    for late in (successor(created), None):
        with pytest.raises(FencedStateEpochError):
            harness.write(created, late)


def test_a_key_has_one_write_in_flight_until_that_fails() -> None:
    harness = Harness()
    version = harness.version
    step = harness.coordinator.write(KEY, version, successor(version))
    with pytest.raises(CoordinatorNotAvailableError, match="being written"):
        harness.write(version, successor(version))
    assert step.on_failure is not None
    step.on_failure(CoordinatorNotAvailableError())
    harness.write(version, successor(version))


def test_a_full_coordinator_still_changes_its_states(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "STATES_MAX", 1)
    harness = Harness()
    absent = harness.version
    harness.write(absent, successor(absent))
    with pytest.raises(TooManySharePartitionsError, match="delete unused share groups"):
        harness.write(absent, successor(absent), KEY._replace(partition=4))
    harness.write(harness.version, successor(harness.version))


def test_a_new_coordinator_loads_the_last_state_of_each_key() -> None:
    harness, deleted = Harness(), KEY._replace(partition=4)
    for key, start_offset in ((KEY, 9), (deleted, 9), (KEY, 10), (deleted, None)):
        version = harness.coordinator.state_of(key).version
        harness.write(version, None if start_offset is None else successor(version, start_offset), key)
    loaded = ShareCoordinator(random.Random(2))
    for record in harness.log:
        loaded.read(*record.encoded(), Timestamps(0, 0))
    list(loaded.read_all())
    assert loaded.snapshots == harness.coordinator.snapshots
    assert [(key, snapshot.lag(20)) for key, snapshot in loaded.snapshots.items()] == [(KEY, 8)]


def test_a_record_of_a_newer_release_or_with_damage_stops_the_load() -> None:
    key, value = ShareStateRecord(KEY, successor(StateVersion(1, 1))).encoded()
    assert value is not None
    with pytest.raises(UnknownFormatError, match="version 1"):
        decode_record(key, b"\0\1" + value[2:])
    with pytest.raises(CoordinatorNotAvailableError, match="cannot be read"):
        decode_record(key, value[:50])


def test_one_principal_gets_half_of_the_room_including_its_writes_in_flight(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "STATES_MAX", 4)
    harness = Harness()
    absent = harness.version
    snapshot = replace(successor(absent), owner="User:app")
    harness.write(absent, snapshot)
    step = harness.coordinator.write(KEY._replace(partition=4), absent, snapshot)
    with pytest.raises(TooManySharePartitionsError, match="User:app has its part"):
        harness.write(absent, snapshot, KEY._replace(partition=5))
    assert step.on_failure is not None
    step.on_failure(CoordinatorNotAvailableError())
    harness.write(absent, snapshot, KEY._replace(partition=5))
    loaded = ShareCoordinator(random.Random(2))
    for record in harness.log:
        loaded.read(*record.encoded(), Timestamps(0, 0))
    list(loaded.read_all())
    assert loaded.limit.refusal("User:app")
    assert not loaded.limit.refusal("User:other")
