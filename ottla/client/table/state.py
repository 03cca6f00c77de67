"""The values of a topic up to a cursor, and what the topic's settings mean for them. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, Self

from ottla.client.errors import ClientError, UnreadableRecordsError
from ottla.records.placeholders import HEADER as PLACEHOLDER_HEADER
from ottla.v1 import messaging_pb2 as pb

MIN_DELETE_RETENTION_MS = 1000
"""A table must catch up within `delete.retention.ms`. With less, it would do little else than rebuild."""


@dataclass
class Update:
    """An update in progress."""

    has_record: bool = False
    """Whether a record of its key has arrived since the function was called."""
    may_be_stored: bool = False
    """Whether an attempt is, or may still be, in the log."""
    last_error: str = ""


@dataclass
class TableState:
    """What a table has read since it last started at the beginning of its topic. A rebuild uses a new instance."""

    synced_ms: int
    """The wall-clock time before which no tombstone is missing. That clock also runs while the machine sleeps."""
    values: dict[bytes, bytes] = field(default_factory=dict)
    cursor: str = ""
    last_offsets: dict[int, int] = field(default_factory=dict)
    """The offset of the last record that was applied, by partition."""
    updates: dict[bytes, Update] = field(default_factory=dict)
    """By key. `apply` tells them about their key's records."""

    def apply(self, topic: str, response: pb.ReadResponse) -> None:
        """Apply a response of Read. Raises UnreadableRecordsError for a batch whose keys are unknown."""
        for received in response.records:
            record = received.record
            self.last_offsets[received.partition] = record.offset
            if not record.HasField("key"):
                if record.headers and record.headers[0].key == PLACEHOLDER_HEADER:
                    reason = record.headers[0].value.decode(errors="replace")
                    raise UnreadableRecordsError(topic, received.partition, record.offset, record.offset + 1, reason)
                continue
            key = record.key
            if record.HasField("value"):
                self.values[key] = record.value
            else:
                self.values.pop(key, None)
            if key in self.updates:
                self.updates[key].has_record = True
        self.cursor = response.cursor


class Retention(NamedTuple):
    """How a topic removes records. The defaults are assumed if the client may not describe the topic's settings."""

    delete_retention_ms: int = 86_400_000
    """How long compaction keeps a tombstone."""
    deleting_settings: tuple[str, ...] = ()
    """The settings by which retention deletes the latest records of keys, as "name=value"."""

    @classmethod
    def of(cls, topic: str, settings: Mapping[str, str]) -> Self:
        """Read a topic's settings. Raises ClientError if no table can keep up with its compaction."""
        limits = [f"{name}={settings[name]}" for name in ("retention.ms", "retention.bytes") if settings[name] != "-1"]
        retention = cls(deleting_settings=tuple(limits) if "delete" in settings["cleanup.policy"] else ())
        if "compact" not in settings["cleanup.policy"]:
            return retention
        delete_retention_ms = int(settings["delete.retention.ms"])
        if delete_retention_ms < MIN_DELETE_RETENTION_MS:
            raise ClientError(
                f"{topic} has delete.retention.ms={delete_retention_ms}, so a table could miss that a key was deleted: "
                f"run `ottla topics alter {topic} --config delete.retention.ms=86400000`"
            )
        return retention._replace(delete_retention_ms=delete_retention_ms)
