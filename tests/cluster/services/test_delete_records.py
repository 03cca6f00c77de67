"""DeleteRecords: by the leader, up to the high watermark, durable before it is answered (KIP-107)."""

import asyncio

import pytest

from ottla.cluster.errors import InternalTopicError, NotLeaderOrFollowerError, OffsetNotAvailableError
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.delete_records import DeleteRecordsService, RecordDeletion
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.kraft.metadata.topic_roles import INTERNAL_TOPICS
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from ottla.storage.errors import OffsetOutOfRangeError
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from tests.cluster.replication.replicas import append, disk, lead, replica
from tests.cluster.served import Served
from tests.storage.batches import NOW_MS
from tests.support.callers import ANYBODY


def leading(on: SimDisk | None = None) -> Partition:
    """Return a leader with three records, two of them committed. Its follower confirms any deletion of those."""
    partition = replica(1, on=on)
    state = lead(partition, 1)
    append(partition, b"a")
    append(partition, b"b")
    state.follower_acked(2, 2, log_end_offset=2, broker_epoch=1, now_ms=0)
    partition.follower_deleted(2, 2)
    append(partition, b"c")
    assert partition.high_watermark == 2
    return partition


def deleting(partition: Partition) -> DeleteRecordsService:
    return DeleteRecordsService(Served(lambda _topic, _index: partition))


def test_records_are_deleted_up_to_the_high_watermark_and_not_beyond() -> None:
    handler = deleting(leading())
    assert simulate(handler.delete(ANYBODY, "t", 0, 1))[:2] == (None, 1)
    refused = simulate(handler.delete(ANYBODY, "t", 0, 3))
    assert isinstance(refused.error, OffsetOutOfRangeError)
    assert refused.log_start_offset == -1
    assert simulate(handler.delete(ANYBODY, "t", 0, -1)).log_start_offset == 2


@pytest.mark.parametrize("topic", INTERNAL_TOPICS)
def test_records_of_the_offsets_topic_cannot_be_deleted(topic: str) -> None:
    """The next coordinator would not find the committed offsets."""
    partition = leading()
    refused = simulate(deleting(partition).delete(ANYBODY, topic, 0, 1))
    assert isinstance(refused.error, InternalTopicError)
    assert partition.log.local_start_offset == 0


def test_a_deletion_is_not_confirmed_by_a_leader_deposed_meanwhile() -> None:
    partition = leading()

    async def asked() -> RecordDeletion:
        asyncio.get_running_loop().call_soon(partition.become_follower, 2, 2)
        return await deleting(partition).delete(ANYBODY, "t", 0, 1)

    assert isinstance(simulate(asked()).error, NotLeaderOrFollowerError)


def test_a_deletion_survives_a_power_loss() -> None:
    on = disk()
    partition = leading(on)
    assert simulate(deleting(partition).delete(ANYBODY, "t", 0, 1)).error is None
    on.crash()
    again = PartitionLog.open(on, "t-0", LogConfig(), clean=False, now_ms=NOW_MS)
    assert again.local_start_offset == 1


def test_a_follower_deletes_nothing_of_its_own() -> None:
    partition = leading()
    partition.become_follower(2, 2)
    refused = simulate(deleting(partition).delete(ANYBODY, "t", 0, 1))
    assert isinstance(refused.error, NotLeaderOrFollowerError)
    assert partition.log.local_start_offset == 0


def test_consumers_and_followers_are_told() -> None:
    partition = leading()
    told: list[int] = []
    partition.on_commit.add(lambda: told.append(partition.log.local_start_offset))
    simulate(deleting(partition).delete(ANYBODY, "t", 0, 1))
    assert set(told) == {1}


def test_records_that_compaction_keeps_are_not_deleted() -> None:
    partition = leading()
    partition.log.reconfigure(LogConfig(cleanup_policy="compact"))
    assert isinstance(simulate(deleting(partition).delete(ANYBODY, "t", 0, 1)).error, PolicyViolationError)
    partition.log.reconfigure(LogConfig(cleanup_policy="compact,delete"))
    assert simulate(deleting(partition).delete(ANYBODY, "t", 0, 1))[:2] == (None, 1)


def test_a_new_leader_does_not_call_an_offset_out_of_range_that_may_be_committed() -> None:
    partition = leading()
    lead(partition, 2)
    refused = simulate(deleting(partition).delete(ANYBODY, "t", 0, 3))
    assert isinstance(refused.error, OffsetNotAvailableError)
    assert partition.log.local_start_offset == 0
