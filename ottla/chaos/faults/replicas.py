"""Faults that damage one replica of one node, and that last until the cluster has repaired it.

The other replicas stay intact meanwhile, so no record may be lost or changed.
"""

import random
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from fnmatch import fnmatch
from typing import NamedTuple, get_args

from ottla.chaos.faults.injection import FaultKind, Injection
from ottla.chaos.scenario import ReplicaDamage
from ottla.chaos.targets.ports import ChaosTarget, OwnedTarget
from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.client.repair import REPAIR_WAIT_S, find_damage, scrub_cluster
from ottla.common.wording import counted
from ottla.errors import OttlaError
from ottla.kraft.store import FOLDER
from ottla.records.batch import HEADER_BYTES, iter_validated
from ottla.storage import segment_name
from ottla.storage.batch_scan import SECTOR_BYTES
from ottla.test_cluster.nodes import Action

POLL_S = 0.5
FIELDS = {"base offset": (6, 8), "length": (10, 12), "leader epoch": (14, 16), "header": (16, HEADER_BYTES)}
"""Positions in a batch. The CRC does not cover the first three; their low bytes give plausible wrong values."""


class StoredBatch(NamedTuple):
    """A batch in a segment."""

    path: str
    """The segment's path, relative to the data directory."""
    position: int
    base_offset: int
    content: bytes


class DamageReplica(FaultKind):
    """Waits for a replica with records, lets a subclass damage it, and waits for the repair."""

    needs_own_cluster = is_exclusive = extends_test = True
    damages: tuple[ReplicaDamage, ...] = get_args(ReplicaDamage)

    def can_affect(self, target: ChaosTarget, node: int, files: str) -> bool:
        assert isinstance(target, OwnedTarget)
        return bool(_folders_with_records(target, node, files))

    async def apply_fault(self, injection: Injection) -> str:
        (node,), deadline = injection.nodes, injection.recorder.now() + injection.recovery_s
        while injection.recorder.now() < deadline and not injection.interrupted.is_set():
            if folder := _choose_folder(injection):
                replica, drawn = _Replica(injection, node, folder), injection.rng.choice(self.damages)
                if evidence := await self._damage(injection, replica, injection.damage or drawn):
                    return await self._check_repair(injection, replica, evidence)
                # Retention or tiering has emptied the replica since its choice. The next one needs a healthy cluster.
                if await injection.observer.wait_until_healthy(injection.recovery_s):
                    break
            await injection.hold(POLL_S)
        return ""

    async def _check_repair(self, injection: Injection, replica: _Replica, evidence: str) -> str:
        """Wait for the repair, or record a violation. Returns the evidence with the outcome."""
        node, folder = replica.node, replica.folder
        if problem := await _wait_for_repair(injection, replica):
            text = f"{folder} on node {node} was not repaired in {injection.recovery_s:g} s: {problem}"
            injection.recorder.record_violation("unrepaired", text)
            return evidence
        injection.owned.damaged_replicas.discard((node, folder))
        return evidence if injection.interrupted.is_set() else f"{evidence}; the replica was repaired"

    async def _damage(self, injection: Injection, replica: _Replica, damage: ReplicaDamage) -> str:
        """Damage the replica, and leave all nodes running. Returns what was changed, "" for nothing."""
        raise NotImplementedError


class Rot(DamageReplica):
    """Changes bytes of a segment while its node runs. A new consumer then reads the test's topic."""

    damages = ("flip", "zero")

    async def _damage(self, injection: Injection, replica: _Replica, damage: ReplicaDamage) -> str:
        evidence = await replica.damage(damage, {})
        await injection.read_topic(injection.recovery_s)
        return evidence


class DamageAtRestart(DamageReplica):
    """Damages a replica while its node is down."""

    async def _damage(self, injection: Injection, replica: _Replica, damage: ReplicaDamage) -> str:
        rng, earlier_files = injection.rng, await replica.files()
        # Tiering can empty the replica meanwhile, so only the damage that needs an earlier state waits.
        if damage == "roll-back":
            await injection.hold()
        down = replace(injection, nodes=self._stopped_nodes(injection))
        # The last node to stop could commit records alone, and its damaged log would be the only complete one.
        stop: Action = "kill" if injection.leader_commits_alone and len(down.nodes) > 1 else "stop"
        await down.perform(rng.choice((stop, "kill", "power-cut" if "power-cut" in down.target.actions else "kill")))
        try:
            return await replica.damage(damage, earlier_files)
        finally:
            # The damaged node is among the first, so it could be elected before the last intact replica is back.
            others = [node for node in down.nodes if node != replica.node]
            for node in (replica.node, *rng.sample(others, len(others))):
                await injection.target.perform("start", node)
                await injection.hold(rng.choice((0, rng.uniform(0, 2))))

    def _stopped_nodes(self, injection: Injection) -> tuple[int, ...]:
        return injection.nodes


class DamageAtOutage(DamageAtRestart):
    """Damages a replica of one node while all nodes are down."""

    def _stopped_nodes(self, injection: Injection) -> tuple[int, ...]:
        return injection.target.ids


class _Replica:
    """The files of one replica, as seen from outside its node."""

    def __init__(self, injection: Injection, node: int, folder: str) -> None:
        self.node = node
        self.folder = folder
        self._injection = injection
        self._target = injection.owned
        self._before_damage: set[bytes] = set()

    async def files(self) -> dict[str, bytes]:
        """Return the content of each file by its path."""
        contents = {}
        for path in self._target.file_sizes(self.node):
            # A running node deletes and renames files.
            with suppress(FileNotFoundError):
                if path.rpartition("/")[0] == self.folder:
                    contents[path] = await self._target.read_data_file(self.node, path)
        return contents

    async def damage(self, damage: ReplicaDamage, earlier_files: dict[str, bytes]) -> str:
        """Damage the replica; a rollback restores `earlier_files`. Returns what was changed, "" for nothing."""
        files, rng = await self.files(), self._injection.rng
        if not (batches := stored_batches(files)):
            return ""
        self._before_damage = {batch.content for batch in batches}
        self._target.damaged_replicas.add((self.node, self.folder))
        batch = rng.choice((rng.choice(batches), rng.choice(batches), batches[-1]))
        changes: dict[str, bytes | None]
        match damage:
            case "flip" | "zero":
                position, data, what = _rotten_bytes(files[batch.path], batch, damage, rng)
                await self._target.patch_data_file(self.node, batch.path, position, data)
                return f"{what} of the batch at offset {batch.base_offset} in {batch.path}"
            case "lose-tail":
                batch = rng.choice([other for other in batches if other.path == batches[-1].path])
                size = batch.position + rng.choice((0, rng.randrange(len(batch.content))))
                changes, evidence = {batch.path: files[batch.path][:size]}, f"{batch.path} was cut to {size} bytes"
            case "lose-segment":
                changes, evidence = {batch.path: None}, f"{batch.path} was deleted"
            case "lose-folder":
                changes, evidence = dict.fromkeys((*files, self.folder)), f"{self.folder} was deleted"
            case "roll-back":
                changes = {**dict.fromkeys(files), **earlier_files}
                evidence = f"{self.folder} was rolled back by {self._injection.seconds:g} s"
        for path, content in changes.items():
            await self._target.replace_data_file(self.node, path, content)
        return evidence

    async def missing_offsets(self) -> list[int]:
        """Return the base offsets of the batches that the replica had, that another one has, and that it lacks now.

        Only the test's own topic is compared, because its batches are never compacted.
        """
        topic, _, number = self.folder.rpartition("-")
        if topic != self._injection.observer.topic:
            return []
        peer = next(node for node in self._injection.observer.layouts[int(number)].replicas if node != self.node)
        expected = stored_batches(await _Replica(self._injection, peer, self.folder).files())
        files = await self.files()
        lost = self._before_damage - {batch.content for batch in stored_batches(files)}
        # Tiered storage deletes old segments.
        start = min((name.base_offset for name, _ in _segments(files)), default=0)
        return [batch.base_offset for batch in expected if batch.content in lost and batch.base_offset >= start]


def _segments(files: dict[str, bytes]) -> list[tuple[segment_name.SegmentName, str]]:
    """Return the name and path of each segment of a log, in order."""
    paths = {name: path for path in files if (name := segment_name.parse(path.rpartition("/")[2]))}
    return [(name, paths[name]) for name in segment_name.resolve(paths)[0]]


def stored_batches(files: dict[str, bytes]) -> list[StoredBatch]:
    """Return the batches in the files of a log, in order. A segment ends before its first damaged batch."""
    batches: list[StoredBatch] = []
    for name, path in _segments(files):
        # A segment makes void what earlier ones have from its base offset on.
        while batches and batches[-1].base_offset >= name.base_offset:
            batches.pop()
        with suppress(OttlaError):
            for at, header in iter_validated(files[path][name.skipped_bytes :]):
                position = name.skipped_bytes + at
                content = files[path][position : position + header.size]
                batches.append(StoredBatch(path, position, header.base_offset, content))
    return batches


def _rotten_bytes(
    segment: bytes, batch: StoredBatch, damage: ReplicaDamage, rng: random.Random
) -> tuple[int, bytes, str]:
    """Return a position in the segment, the bytes to write there, and a description."""
    if damage == "zero":
        position = batch.position + rng.randrange(FIELDS["header"][0])
        zeros = bytes(min(SECTOR_BYTES, len(segment) - position))
        return position, zeros, f"{len(zeros)} bytes were zeroed from the header"
    field, (first, end) = rng.choice([*FIELDS.items(), ("records", (HEADER_BYTES - 1, len(batch.content)))])
    position = batch.position + rng.randrange(first, end)
    return position, bytes([segment[position] ^ 1 << rng.randrange(8)]), f"a bit was flipped in the {field}"


def _folders_with_records(target: OwnedTarget, node: int, files: str) -> list[str]:
    """Return the folders of a node's replicas that have records in a file that matches the pattern."""
    return sorted(
        {
            folder
            for path, size in target.file_sizes(node).items()
            if size and path.endswith(".log") and fnmatch(path, files)
            if (folder := path.partition("/")[0]) != FOLDER and folder.rpartition("-")[2].isdigit()
        }
    )


def _choose_folder(injection: Injection) -> str:
    """Return the folder of a partition with records, half of the time one of the test's own topic; "" for none."""
    folders = _folders_with_records(injection.owned, injection.nodes[0], injection.files)
    own = [folder for folder in folders if folder.rpartition("-")[0] == injection.observer.topic]
    candidates: Sequence[str] = injection.rng.choice((own, folders)) or folders
    return injection.rng.choice(candidates) if candidates else ""


async def _wait_for_repair(injection: Injection, replica: _Replica) -> str:
    """Wait until the cluster is healthy, scrub its logs, and check the replica's files. Returns "", or the problem."""
    recorder = injection.recorder
    await injection.hold()
    problem = await injection.observer.wait_until_healthy(injection.recovery_s)
    deadline = recorder.now() + injection.recovery_s
    while not problem and not injection.interrupted.is_set():
        remaining = await scrub_problem(injection.target.grpc)
        if missing := await replica.missing_offsets():
            remaining = f"its files lack {counted(len(missing), 'batch', 'batches')}, the first at offset {missing[0]}"
        if not remaining:
            break
        problem = remaining if recorder.now() > deadline else ""
        await injection.hold(POLL_S)
    return problem


async def scrub_problem(bootstrap: str) -> str:
    """Let all nodes read their logs. Returns "", or what is still damaged."""
    try:
        async with Admin(bootstrap) as admin:
            scrubbed = await scrub_cluster(admin)
            for broker in (await admin.describe_cluster()).brokers:
                if not broker.fenced and broker.node_id not in scrubbed:
                    return f"node {broker.node_id} has not read its logs"
            return next(iter((await find_damage(admin, REPAIR_WAIT_S)).problems()), "")
    except ClientError as error:
        return f"the scrub has failed: {error}"
