"""The effective settings of a share group."""

import re
from typing import NamedTuple

BY_DURATION = "by_duration:"
ISO_DURATION = r"P(?=\d|T\d)(?:(\d{1,5})D)?(?:T(?=\d)(?:(\d{1,6})H)?(?:(\d{1,8})M)?(?:(\d{1,10}(?:\.\d{1,9})?)S)?)?"
_UNITS_MS = (86_400_000, 3_600_000, 60_000, 1_000)


class ShareSettings(NamedTuple):
    """The effective settings of a share group, in the order of its fields in `GroupConfig`."""

    heartbeat_interval_ms: int = 5_000
    session_timeout_ms: int = 45_000
    lock_duration_ms: int = 30_000
    delivery_count_limit: int = 5
    max_record_locks: int = 2_000
    may_renew: bool = True
    isolation_level: str = "read_uncommitted"
    auto_offset_reset: str = "latest"
    delays_releases: bool = False
    """Whether a released record waits before its next delivery. It has no key, and follows the cluster's defaults."""

    @property
    def reads_committed(self) -> bool:
        """Whether the group gets only committed records of transactions."""
        return self.isolation_level == "read_committed"

    @property
    def reset_duration_ms(self) -> int | None:
        """The age of the first record that a new group gets, or None if it starts at an end of the log."""
        match = re.fullmatch(BY_DURATION + ISO_DURATION, self.auto_offset_reset)
        if match is None:
            return None
        return round(sum(float(count) * unit_ms for count, unit_ms in zip(match.groups("0"), _UNITS_MS, strict=True)))
