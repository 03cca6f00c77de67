"""The versions of what Ottla stores and sends. Pure.

A node writes the newest version that the cluster's metadata level allows, so an older release can take over its data
directory until the level is raised. To change a format, add a level in `kraft/metadata/records.py`, add it to the
format here, and keep reading and writing the older versions.
"""

from bisect import bisect_right

from ottla.errors import ErrorCode, OttlaError

LEVEL_9 = 9
"""The first level at which no node is older than 0.7.0. Everything that 0.6.0 cannot read or do waits for it."""


class UnknownFormatError(OttlaError):
    """Data comes from a newer release. It is neither damaged nor changed."""

    code = ErrorCode.UNSUPPORTED_VERSION


class Format:
    """A format with the versions 1, 2 and so on."""

    def __init__(self, name: str, levels: tuple[int, ...] = (1,)) -> None:
        """`levels` has, for each version, the first metadata level at which it is written; 1 stands for any level."""
        self.name = name
        self.levels = levels

    def version_at(self, level: int) -> int:
        """Return the version to write at a metadata level; 0 stands for a level that is not known yet."""
        return bisect_right(self.levels, max(1, level))

    def check(self, version: int, label: str) -> None:
        """Raise UnknownFormatError unless this release reads a version. `label` names the file, record or node."""
        if not 1 <= version <= len(self.levels):
            raise unknown_format(label, f"{self.name} version {version}")


def unknown_format(label: str, what: str) -> UnknownFormatError:
    """Return the error for data that this release cannot read."""
    return UnknownFormatError(f"{label} has {what}, which this release of Ottla does not know: run a newer release")


LOG_CHECKPOINT = Format("log checkpoint", (1, 1))
PRODUCER_STATE = Format("producer state", (1, 1))
HIGH_WATERMARKS = Format("high watermark file")
APPLIED_METADATA = Format("metadata position file")
FINISH_TIMES = Format("file of finish times")
REPLICATION = Format("replication protocol")
DELAYED_RECORD = Format("delayed record", (1, LEVEL_9))
DELAY_RECEIPT = Format("receipt of a scheduled record")
MANIFEST = Format("manifest")
RESTORE_POINT = Format("restore point")
CURSOR = Format("cursor", (1, 1, 1))

# A node writes these before it knows the level, so they keep their version and only get optional fields.
IDENTITY_FILE = Format("identity file")
QUORUM_STATE = Format("quorum state")
SNAPSHOT_HEADER = Format("metadata snapshot")

# Clients write these, so each record names its version.
RETRY_LOG_RECORD = Format("retry log record")
DEAD_LETTER_RECORD = Format("dead letter")
CLAIM_CHECK = Format("claim check")
