"""The values of a topic up to a cursor, and what the topic's settings mean for them. Pure.

Partitions have no order among each other, and compaction treats each by itself. So a record replaces or deletes only
the value in its own partition, and of two values in different partitions, nobody can say which is the latest.
"""

import base64
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Self

from ottla.client.errors import ClientError, MisplacedKeyError, UnreadableRecordsError
from ottla.client.table.watcher import Watcher
from ottla.common.commands import command_line
from ottla.records.key_partition import partition_for_key
from ottla.records.placeholders import HEADER as PLACEHOLDER_HEADER
from ottla.v1 import messaging_pb2 as pb

MIN_DELETE_RETENTION_MS = 1000
"""A table must catch up within `delete.retention.ms`. With less, it would do little else than rebuild."""
TIMED_CURSOR_VERSION = 3
UNUSED_TOMBSTONES_MAX = 100_000
"""How many are remembered while a table catches up, in case another partition still brings a value of their keys."""


@dataclass
class Update:
    """An update in progress."""

    has_record: bool = False
    """Whether a record of its key has arrived since the function was called."""
    may_be_stored: bool = False
    """Whether an attempt is, or may still be, in the log."""
    goes_alone: bool = False
    """Whether it has been refused, and so shares no further request."""
    last_error: str = ""


@dataclass
class TableState:
    """What a table has read since it last started at the beginning of its topic. A rebuild uses a new instance."""

    values: dict[bytes, bytes] = field(default_factory=dict)
    """For a key in `split`, any of its values."""
    partitions: dict[bytes, int] = field(default_factory=dict)
    """Where each of `values` is from."""
    split: dict[bytes, dict[int, bytes]] = field(default_factory=dict)
    """The keys with values in several partitions. Other threads read the inner mappings, so they never change."""
    original_partitions: int = 0
    """0 until a node has reported it."""
    cursor: str = ""
    last_offsets: dict[int, int] = field(default_factory=dict)
    """The offset of the last record that was applied, by partition."""
    updates: dict[bytes, Update] = field(default_factory=dict)
    """By key. `apply` tells them about their key's records."""
    unused_tombstones: dict[bytes, int] = field(default_factory=dict)
    """The partitions of the tombstones that have found no value there, by key."""

    def apply(self, topic: str, response: pb.ReadResponse, watchers: Sequence[Watcher] = ()) -> None:
        """Apply a response of Read. Raises UnreadableRecordsError for a batch whose keys are unknown, and
        ClientError if the node would not notice that the table has missed a tombstone.
        """
        # The first byte of a cursor is its version.
        if response.cursor and base64.urlsafe_b64decode(response.cursor[:4])[0] < TIMED_CURSOR_VERSION:
            raise ClientError(
                f"a table of {topic} could miss that a key was deleted, because the cluster is below metadata level 8: "
                "upgrade its nodes, and run `ottla cluster raise-level 8`"
            )
        for received in response.records:
            record = received.record
            self.last_offsets[received.partition] = record.offset
            if not record.HasField("key"):
                if record.headers and record.headers[0].key == PLACEHOLDER_HEADER:
                    reason = record.headers[0].value.decode(errors="replace")
                    raise UnreadableRecordsError(topic, received.partition, record.offset, record.offset + 1, reason)
                continue
            key = record.key
            old = self.values.get(key)
            self._put(key, received.partition, record.value if record.HasField("value") else None)
            for watcher in watchers:
                watcher.note(key, old, self.values.get(key), is_split=key in self.split)
            if key in self.updates:
                self.updates[key].has_record = True
        self.cursor = response.cursor
        self.original_partitions = response.original_partitions or self.original_partitions

    def _put(self, key: bytes, partition: int, value: bytes | None) -> None:
        if value is None and partition not in self.partitions_of(key):
            if key in self.values or len(self.unused_tombstones) < UNUSED_TOMBSTONES_MAX:
                self.unused_tombstones[key] = partition
        elif key in self.split or self.partitions.get(key, partition) != partition:
            self._put_beside_others(key, partition, value)
        elif value is None:
            del self.values[key], self.partitions[key]
        else:
            self.values[key], self.partitions[key] = value, partition

    def _put_beside_others(self, key: bytes, partition: int, value: bytes | None) -> None:
        values = dict(self.split.get(key) or {self.partitions[key]: self.values[key]})
        if value is None:
            del values[partition]
        else:
            values[partition] = value
        if len(values) > 1:
            self.split[key] = values
        else:
            self.partitions[key], self.values[key] = values.popitem()
            self.split.pop(key, None)

    def take_undeleted_keys(self) -> list[tuple[bytes, int]]:
        """Return the new tombstones whose keys have values only in other partitions. The state must have caught up."""
        tombstones, self.unused_tombstones = self.unused_tombstones, {}
        return [
            (key, partition)
            for key, partition in tombstones.items()
            if key in self.values and partition not in self.partitions_of(key)
        ]

    def note_differences(self, earlier: Self, watchers: Sequence[Watcher]) -> None:
        """Tell the watchers of an earlier state how this one differs."""
        for watcher in watchers:
            for key in earlier.values | self.values:
                watcher.note(key, earlier.values.get(key), self.values.get(key), is_split=key in self.split)

    def partitions_of(self, key: bytes) -> list[int]:
        """Return the partitions in which a key has a value."""
        if values := self.split.get(key):
            return sorted(values)
        return [] if (partition := self.partitions.get(key)) is None else [partition]


def misplaced_key(topic: str, key: bytes, found: list[int], partition_count: int) -> MisplacedKeyError:
    """Return the error for a key with a value in a partition that `update` does not write it to."""
    home = partition_for_key(key, partition_count)
    others = " and ".join(str(partition) for partition in found if partition != home)
    if len(found) > 1:
        problem = f"has values in the partitions {' and '.join(map(str, found))} of {topic}, so its latest is unknown"
    else:
        problem = f"has its value in partition {others} of {topic}, but an update would write it to partition {home}"
    return MisplacedKeyError(
        f"the key {key!r:.60} {problem}. A producer has used another partitioner, such as librdkafka's default instead "
        "of partitioner=murmur2_random, or has written after partitions were added. Stop that producer. Then send the "
        f"right value with `producer.send(topic, value, key=key, partition={home})`, the value None to partition "
        f"{others}, and the right value again. Or put all keys right in a new topic, with "
        f"`{command_line('ottla topics copy {} NEW --by-key', topic)}`",
        key,
        found,
        home,
    )


def undeleted_key(topic: str, key: bytes, partition: int, found: list[int], count: int) -> str:
    """Return the warning for a tombstone beside a value. It is no error, because a moved key looks the same once
    compaction has removed its old value.
    """
    others = " and ".join(map(str, found))
    return (
        f"the table {topic} may show a deleted key ({count} so far): {key!r:.60} has a tombstone in partition "
        f"{partition}, but its value in partition {others}. Unless you have moved the key there, a producer has used "
        "another partitioner, or has written after partitions were added. To delete the key, send the value None to "
        f"partition {others}. Or put all keys right in a new topic, with "
        f"`{command_line('ottla topics copy {} NEW --by-key', topic)}`"
    )


class Retention(NamedTuple):
    """How a topic removes records. The default is assumed if the client may not describe the topic's settings."""

    delete_retention_ms: int = 86_400_000
    """How long compaction keeps a tombstone."""
    deleted_by: str = ""
    """The settings by which retention deletes the latest records of keys, if any."""

    @classmethod
    def of(cls, settings: Mapping[str, str]) -> Self:
        """Read a topic's effective settings."""
        names = ("retention.ms", "retention.bytes") if "delete" in settings["cleanup.policy"] else ()
        retention = cls(
            deleted_by=" or ".join(f"{name}={settings[name]}" for name in names if int(settings[name]) >= 0)
        )
        if "compact" not in settings["cleanup.policy"]:
            return retention
        return retention._replace(delete_retention_ms=int(settings["delete.retention.ms"]))

    def objection(self, topic: str, *, allow_expiry: bool) -> str:
        """Return why the topic is unfit for a table and how to correct it, or ""."""
        if self.deleted_by and not allow_expiry:
            return (
                f"{topic} deletes records by {self.deleted_by}, so a table would lose keys that are not written again: "
                f"run `{command_line('ottla topics alter {} --config cleanup.policy=compact', topic)}`"
                ", or pass allow_expiry=True to a "
                "table whose keys may expire"
            )
        if self.delete_retention_ms < MIN_DELETE_RETENTION_MS:
            return (
                f"{topic} has delete.retention.ms={self.delete_retention_ms}, so a table could miss that a key was "
                f"deleted: run `{command_line('ottla topics alter {} --config delete.retention.ms=86400000', topic)}`"
            )
        return ""
