"""The keys of objects. A cluster writes and deletes only those with its own id. Pure.

clusters/CLUSTER
restore-points/CLUSTER/SEQUENCE-TIME-TOPICS-PARTITIONS-BYTES-INCOMPLETE_PARTITIONS-DIGEST
restore-points/CLUSTER/lost/FOLDER_OF_A_CHAIN/START_OFFSET-END_OFFSET-SEQUENCE[-OTHER_STORE]
logs/CLUSTER/TOPIC_ID/PARTITION/RANDOM/BASE_OFFSET-END_OFFSET-LEADER_EPOCH-MANIFEST_BYTES-BYTES-PREVIOUS_DIGEST-DIGEST

RANDOM begins with `tail-` for records that only restore points use.
"""

import re
from hashlib import blake2b
from typing import NamedTuple, Self
from uuid import UUID

from ottla.migrations import object_store as migrations

RESTORE_POINTS = "restore-points"
TAIL = "tail-"
NO_PREVIOUS = "0"
_OBJECT_NAME = re.compile(r"([0-9]{1,20})-" * 5 + "([0-9a-f]{1,16})-([0-9a-f]{1,16})")
_POINT_NUMBERS = r"([0-9]{1,18})-([0-9]{1,14})-" + r"([0-9]{1,18})-" * 4
"""Small enough for a date and for int64."""


def cluster_key(cluster_id: str) -> str:
    """Return the key of the object that a store has from a cluster's first restore point on."""
    return f"clusters/{cluster_id}"


def lost_folder(cluster_id: str) -> str:
    """Return the folder of a cluster's notes of losses. A listing of its restore points includes them."""
    return f"{RESTORE_POINTS}/{cluster_id}/lost"


def store_digest(url: str) -> str:
    """Return the name by which a note refers to a store."""
    return blake2b(url.encode(), digest_size=8).hexdigest()


def logs_folder(cluster_id: str) -> str:
    """Return the folder of a cluster's records."""
    return f"logs/{cluster_id}"


def partition_folder(cluster_id: str, topic_id: UUID, partition: int) -> str:
    """Return the folder that has a folder for each chain of a partition."""
    return f"{logs_folder(cluster_id)}/{topic_id}/{partition}"


class ObjectName(NamedTuple):
    """The name of an object with records."""

    base_offset: int
    end_offset: int
    leader_epoch: int
    manifest_bytes: int
    size_bytes: int
    previous: str
    """The digest of the object before it in its chain, or NO_PREVIOUS."""
    digest: str
    """The digest of its manifest, so other content never gets the same name."""

    def __str__(self) -> str:
        return migrations.stored_object_name("-".join(map(str, self)))

    @classmethod
    def parse(cls, key: str) -> Self | None:
        """Parse the last part of a key; None if it is another kind of object."""
        match = _OBJECT_NAME.fullmatch(migrations.long_object_name(key.rpartition("/")[2]))
        return cls._make((*map(int, match.groups()[:5]), match[6], match[7])) if match else None


class LostOffsets(NamedTuple):
    """A note that the objects in a chain's folder with the offsets [start_offset, end_offset) were found lost.

    If the object of a restore point is damaged, its key takes the place of the folder.
    """

    cluster_id: str
    folder: str
    start_offset: int
    end_offset: int
    sequence: int
    """Some consecutive restore points need them, among them this one or one of the next two."""
    store: str
    """The `store_digest` of the store that has lost them."""

    @property
    def offsets(self) -> range:
        """The offsets that are affected."""
        return range(self.start_offset, self.end_offset)

    def is_in_store(self, url: str) -> bool:
        """Return whether it is about the objects in this store."""
        return self.store == store_digest(url)

    def key_in(self, url: str) -> str:
        """Return the key of its object in a store. It names only another store, because this one may be moved."""
        key = f"{lost_folder(self.cluster_id)}/{self.folder}/{self.start_offset}-{self.end_offset}-{self.sequence}"
        return key if self.is_in_store(url) else f"{key}-{self.store}"

    @classmethod
    def parse(cls, key: str, url: str) -> Self | None:
        """Parse a key in a store; None if it is another kind of object."""
        numbers = "-".join(["([0-9]{1,19})"] * 3)
        match = re.fullmatch(rf"{RESTORE_POINTS}/([\w-]{{1,100}})/lost/(.+)/{numbers}(?:-([0-9a-f]{{16}}))?", key)
        if match is None:
            return None
        return cls(match[1], match[2], int(match[3]), int(match[4]), int(match[5]), match[6] or store_digest(url))


class RestorePoint(NamedTuple):
    """What the key of a restore point says. Unless it is partial, it has all records committed before `time_ms`."""

    cluster_id: str
    sequence: int
    """Orders the restore points of a cluster, whatever its clocks said."""
    time_ms: int
    topics: int
    partitions: int
    size_bytes: int
    incomplete_partitions: int
    digest: str

    @property
    def key(self) -> str:
        """The key of its object."""
        return f"{RESTORE_POINTS}/{self.cluster_id}/{migrations.stored_point_name('-'.join(map(str, self[1:])))}"

    @classmethod
    def parse(cls, key: str) -> Self | None:
        """Parse a key; None if it is another kind of object."""
        folder, _, name = key.rpartition("/")
        key = f"{folder}/{migrations.long_point_name(name)}"
        match = re.fullmatch(rf"{RESTORE_POINTS}/([\w-]{{1,100}})/{_POINT_NUMBERS}([0-9a-f]{{16}})", key)
        return cls._make((match[1], *map(int, match.groups()[1:-1]), match[8])) if match else None
