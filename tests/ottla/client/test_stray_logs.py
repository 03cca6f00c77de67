"""Which copy of a stray log is restored."""

import pytest

from ottla.client.errors import ClientError
from ottla.client.stray_logs import StrayLogCopy, fullest_copies
from ottla.v1 import admin_pb2 as pb


def copy(node_id: int, partition: int, epoch: int, end: int, error: str = "") -> StrayLogCopy:
    log = pb.StrayLog(topic="t", partition=partition, latest_leader_epoch=epoch, log_end_offset=end, error=error)
    return StrayLogCopy(node_id, log)


def test_the_longest_copy_with_the_latest_leader_epoch_is_chosen() -> None:
    """A longer copy with an older epoch ends with records that were never acknowledged."""
    copies = [copy(1, 0, 4, 90), copy(2, 0, 5, 80), copy(3, 0, 5, 85), copy(3, 1, 0, 0)]
    best = fullest_copies([*copies, copy(1, 0, 9, 99, "damaged")])
    assert {number: each.node_id for number, each in best.items()} == {0: 3, 1: 3}


def test_a_partition_without_a_copy_is_an_error() -> None:
    with pytest.raises(ClientError, match=r"no stray log of t-1 can be read; node 2 reports: damaged"):
        fullest_copies([copy(1, 0, 1, 1), copy(2, 1, 1, 1, "damaged")])
