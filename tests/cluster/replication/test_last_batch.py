"""No CRC covers a leader epoch. A wrong one must not make a follower keep a record that its leader never had."""

import pytest

from ottla.cluster.replication.last_batch import crc_before
from ottla.cluster.replication.partition import Partition
from ottla.storage.disk_reads import BLOCKING
from tests.cluster.replication.replicas import append, lead, replica
from tests.storage.batches import values_of
from tests.support.log_repair import compacted_log
from tests.support.replica_pair import Pair


def replica_with(node_id: int, *batches: tuple[int, bytes]) -> Partition:
    partition = replica(node_id)
    for epoch, value in batches:
        lead(partition, epoch, node_id=node_id)
        append(partition, value)
    return partition


@pytest.mark.parametrize("damaged", ["leader", "follower"])
@pytest.mark.virtual_time
async def test_a_batch_with_a_wrong_epoch_is_not_taken_for_the_leaders(damaged: str) -> None:
    # "new" was written in epoch 3, and the others that differ in epoch 2.
    leader = replica_with(1, (2, b"same"), (2 if damaged == "leader" else 3, b"new"), (3, b"newer"))
    follower = replica_with(2, (2, b"same"), (2, b"lost"), (3 if damaged == "follower" else 2, b"lost too"))
    lead(leader, 4)
    pair = Pair([leader], [follower])
    await pair.run(pair.equal)
    assert values_of(follower.log) == values_of(leader.log)


@pytest.mark.virtual_time
async def test_a_batch_that_compaction_has_changed_or_removed_is_not_compared() -> None:
    log = await compacted_log()
    comparable = [end for end in range(25) if crc_before(log, end, reads=BLOCKING) is not None]
    assert comparable == [1, 6, 11, 16, 20, 21, 22]
