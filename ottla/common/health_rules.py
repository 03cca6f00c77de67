"""Judges the health of a cluster, so that `ottla cluster check`, the console and the metrics agree. Pure.

The rule for disks is in `disk_space.py`. The alerts repeat these rules in Prometheus' language, and
tests/integration/test_monitoring.py compares the two.
"""

from collections.abc import Collection, Container, Iterable
from enum import Enum, auto

OPEN_FILES_MAX = 0.8
CERTIFICATE_DAYS_MIN = 30
LAG_MAX_S = 600


class WriteObstacle(Enum):
    """Why a write with acks=all would fail."""

    NO_LEADER = auto()
    TOO_FEW_IN_SYNC = auto()
    FULL_DISKS = auto()


def write_obstacle(
    leader: int, isr: Collection[int], replicas: Collection[int], min_insync_replicas: int, full_disks: Container[int]
) -> WriteObstacle | None:
    """Return the most serious reason for which a partition refuses writes, if any.

    A replica with a full disk can stay in the ISR, but it stores no record, so it does not count.

    Args:
        leader: -1 if there is none.
        min_insync_replicas: The topic's setting, which is capped here at the number of replicas.
        full_disks: The nodes whose disks are full.
    """
    needed = min(min_insync_replicas, len(replicas))
    if leader < 0:
        return WriteObstacle.NO_LEADER
    if len(isr) < needed:
        return WriteObstacle.TOO_FEW_IN_SYNC
    if leader in full_disks or sum(replica not in full_disks for replica in isr) < needed:
        return WriteObstacle.FULL_DISKS
    return None


def out_of_sync(isr: Container[int], replicas: Iterable[int], adding: Container[int]) -> list[int]:
    """Return the replicas that have fallen behind. A partition with one is under-replicated.

    Args:
        adding: The replicas that a reassignment adds. They begin empty, which takes no copy from the partition.
    """
    return [replica for replica in replicas if replica not in isr and replica not in adding]


def runs_out_of_files(open_files: int, limit: int) -> bool:
    """Return whether a process is close to its limit of open files. A limit of 0 is unknown."""
    return open_files > OPEN_FILES_MAX * limit > 0


def expires_soon(days_left: float) -> bool:
    """Return whether a certificate should be renewed."""
    return days_left < CERTIFICATE_DAYS_MIN


def is_far_behind(lag_s: float) -> bool:
    """Return whether the oldest record that a group has not finished has waited for too long."""
    return lag_s > LAG_MAX_S


def is_backup_overdue(age_s: float, interval_s: float) -> bool:
    """Return whether the newest complete restore point is too old for the interval of the backup."""
    return age_s > max(3 * interval_s, 60)
