"""Prepares a data directory below the lowest level for the raise, before the node opens it."""

import asyncio
import struct
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing, suppress
from typing import Protocol

import msgspec

from ottla.common.concurrency import run_uncancelled
from ottla.common.wording import named_nodes
from ottla.errors import OttlaError
from ottla.migrations.findings import Findings, merged
from ottla.migrations.group_topics import TopicNames, name_in_group, new_topic_names, unclear_topics
from ottla.migrations.lowest_level import (
    AskMembers,
    WaitingService,
    ends_at_old_level,
    opening_obstacle,
    wait_without_obstacle,
)
from ottla.migrations.old_metadata import OldMetadata
from ottla.migrations.raise_records import uploaded_logs
from ottla.records.record import Record
from ottla.records.stream import decode_batches
from ottla.storage import checkpoint, segment_name
from ottla.storage.disk import Disk
from ottla.storage.errors import DataDirectoryError, write_permission_advice

FINDINGS_WAIT_S = 300.0
"""How long a node waits for silent members whose logs may have what the raise needs. They may be lost for good."""
_GROUP_HEADER = "kafka_dlt-original-consumer-group"
_BATCH_START = struct.Struct(">qI")


class _Member(Protocol):
    @property
    def directory_id(self) -> bytes: ...


class _Membership(Protocol):
    @property
    def members(self) -> Sequence[_Member]: ...


class _Stored(Protocol):
    @property
    def directory_id(self) -> bytes | None: ...
    @property
    def membership(self) -> _Membership: ...
    @property
    def batches(self) -> Sequence[bytes]: ...


class _Network(Protocol):
    async def serve(self, service: WaitingService, /) -> None: ...
    async def close(self) -> None: ...


def peek_if_old[S: _Stored](peek: Callable[[Disk], S], disk: Disk) -> S | None:
    """Return the metadata store if its directory needs a migration. Raises DataDirectoryError, and what `peek` raises.

    A node that is still copying an old log also has an old level. But it was admitted later, so the part that it has
    copied does not list its directory as a member yet.
    """
    try:
        stored = peek(disk)
    except PermissionError as error:
        raise DataDirectoryError(f"the data directory is not readable: {error}; {write_permission_advice()}") from error
    is_member = any(member.directory_id == stored.directory_id for member in stored.membership.members)
    return stored if is_member and ends_at_old_level(stored.batches) else None


class OldDirectory:
    """A directory, given its metadata snapshot and the batches after it. Raises DataDirectoryError, OSError."""

    def __init__(self, disk: Disk, node_id: int, batches: Sequence[bytes], names: TopicNames) -> None:
        self._disk = disk
        self._node_id = node_id
        self._old = OldMetadata(batches)
        self._names = names
        self._unclear = unclear_topics(self._old)
        self.findings = self._search_logs().encode()
        """Those of this node, and of the ones that it has heard."""

    async def prepare(
        self,
        network: _Network,
        service: WaitingService,
        voters: Collection[int],
        members: Collection[int],
        ask: AskMembers,
    ) -> bytes:
        """Wait for the other nodes while `service` answers them, rename the logs, and return the findings."""
        try:
            await network.serve(service)
            await self.wait_for_others(voters, members, ask)
        finally:
            await run_uncancelled(network.close())
        await self.rename_logs()
        return self.findings

    async def wait_for_others(self, voters: Collection[int], members: Collection[int], ask: AskMembers) -> None:
        """Wait, without any change, until this node may open the directory."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + FINDINGS_WAIT_S

        async def obstacle() -> str:
            answers = await ask()
            found = merged([self.findings, *(answer.findings for answer in answers.values())])
            self.findings = found.encode()
            if reason := opening_obstacle(self._node_id, voters, answers):
                return reason
            silent = set(members) - found.nodes - answers.keys()
            # Those who have elected a leader have waited already.
            is_late = loop.time() > deadline_s or any(answer.leader_id >= 0 for answer in answers.values())
            if is_late or not silent or not (subject := next(self._open_questions(found), "")):
                return ""
            return f"the upgrade of {subject} needs other logs: start {named_nodes(silent)} within five minutes"

        state = f"the data directory is at metadata level {self._old.level}, and stays unchanged for now"
        await wait_without_obstacle(state, obstacle)

    async def rename_logs(self) -> None:
        """Give logs the names that their topics get with the raise. A node finds a log by its id in any case.

        The node's metadata log stays at the old level until this has returned, so the next start completes it.
        """
        disk = self._disk
        lock = disk.lock(".lock")
        try:
            for old, new in new_topic_names(self._old, self._names, merged([self.findings]).groups).items():
                for folder in (folders := disk.list("")):
                    topic, _, partition = folder.rpartition("-")
                    if topic == old and f"{new}-{partition}" not in folders and await self._rename_topic(folder, new):
                        disk.rename(folder, f"{new}-{partition}")
                await disk.sync_folder("")
        finally:
            lock.release_lock()

    async def _rename_topic(self, folder: str, new: str) -> bool:
        """Write the name into a log's identity. Returns False if an earlier start has given its folder to another."""
        try:
            stored = checkpoint.read(self._disk, f"{folder}/partition.meta")
        except OttlaError:
            # The node reports a damaged file when it opens the log, and looks for that log under the new name.
            return True
        if stored is not None:
            identity = msgspec.json.decode(stored[1]) | {"topic_name": new}
            if identity["topic_id"] != self._old.topic_ids[folder.rpartition("-")[0]]:
                return False
            await checkpoint.write(self._disk, f"{folder}/partition.meta", msgspec.json.encode(identity), stored[0])
        return True

    def _open_questions(self, found: Findings) -> Iterator[str]:
        for topic in self._unclear:
            if not any(name_in_group(self._old, self._names, topic, group) for group in found.groups):
                yield topic
        yield from (log for log, _ in uploaded_logs(self._old) if log not in found.local_starts)

    def _search_logs(self) -> Findings:
        found, groups, is_level_3 = Findings(nodes={self._node_id}), set[str](), self._old.level == 3
        for folder in self._disk.list(""):
            topic, _, partition = folder.rpartition("-")
            if not partition.isdecimal():
                continue
            if is_level_3 and topic in self._old.topic_ids and (segments := self._segments(folder)):
                found.local_starts[folder] = segments[0].base_offset
            if self._unclear and topic == "__consumer_offsets":
                groups.update(_group_in_key(record.key or b"") for record in self._records(folder))
            elif self._unclear and topic.endswith(".dead-letters"):
                # The group's offsets may have expired. A forwarded dead letter also has the headers of other groups.
                headers = next((record.headers for record in self._records(folder) if _has_group(record)), ())
                groups.update((value or b"").decode(errors="replace") for key, value in headers if key == _GROUP_HEADER)
        for topic in self._unclear:
            found.groups.update(group for group in groups if name_in_group(self._old, self._names, topic, group))
        return found

    def _segments(self, folder: str) -> list[segment_name.SegmentName]:
        return segment_name.resolve(filter(None, map(segment_name.parse, self._disk.list(folder))))[0]

    def _records(self, folder: str) -> Iterator[Record]:
        """Yield a log's records. Damage ends a segment, and is left to whoever opens the log."""
        for segment in self._segments(folder):
            with closing(self._disk.open(f"{folder}/{segment.file_name}")) as file, suppress(OttlaError, struct.error):
                position = 0
                while length := _BATCH_START.unpack(file.read(position, _BATCH_START.size))[1]:
                    size = min(_BATCH_START.size + length, file.size - position)
                    yield from decode_batches(file.read(position, size))
                    position += size


def _has_group(record: Record) -> bool:
    return any(key == _GROUP_HEADER for key, _ in record.headers)


def _group_in_key(key: bytes) -> str:
    """Each key of the offsets log begins with its version, and with the length and the name of its group."""
    return key[4 : 4 + int.from_bytes(key[2:4])].decode(errors="replace")
