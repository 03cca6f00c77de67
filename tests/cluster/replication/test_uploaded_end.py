"""When a new leader discards its log because it differs from the uploaded records."""

import random
from uuid import UUID

import pytest

from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.uploaded_end import skip_uploaded_offsets
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.remote_log import ManifestEntry, ObjectChain, RemoteLog
from ottla.lab.disk import SimDisk
from ottla.records.record import BatchBuilder
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog


@pytest.mark.parametrize(("last_epoch", "offsets"), [(1, (0, 3)), (2, (2, 2)), (-1, (0, 3))])
def test_only_a_known_other_epoch_discards_the_log(last_epoch: int, offsets: tuple[int, int]) -> None:
    log, builder = PartitionLog.create(SimDisk(random.Random(0)), "t-0", LogConfig()), BatchBuilder()
    builder.append(1, None, b"v")
    for batch in [builder.build()] * 3:
        log.append_as_leader(batch, 1, 1)
    partition, entry = Partition(TopicIdPartition(UUID(int=1), 0), "t", log, 1), ManifestEntry("", 0, 2, 0, 0, 0, 0, 2)
    partition.remote = RemoteLog(chains=(ObjectChain("", "", entry, entry, 1, 0),), last_epoch=last_epoch)
    skip_uploaded_offsets(partition, PartitionRegistration(replicas=(1,), isr=(1,), leader_epoch=3, unclean_epoch=3), 1)
    assert (log.local_start_offset, log.log_end_offset) == offsets
