"""Faults of links, disks and clocks inside a node. Real and simulated nodes use the same classes.

They count the operations that they affect, which proves that a fault has taken effect.
"""

import asyncio
import errno
import random
from collections import Counter
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Literal, NamedTuple

from ottla.cluster.clocks.cluster_clock import SystemClock
from ottla.cluster.peers.links import MAX_WAIT_S, Links
from ottla.cluster.peers.network import PeerGoneError
from ottla.common.callbacks import Callbacks
from ottla.records.buffer import Buffer
from ottla.storage.disk import Disk, DiskFile

ImpairmentKind = Literal[
    "cut",
    "delay",
    "reset",
    "half-open",
    "throttle",
    "mtu",
    "slow-sync",
    "failing-sync",
    "failing-io",
    "failing-read",
    "full",
    "no-files",
    "reclaim",
    "jump",
    "drift",
]
HANG_POLL_S = 0.05
CLIENTS = 0
"""The `peer` of the link on which a node responds to clients."""


class Impairment(NamedTuple):
    """A fault of a node, or of the link from it to `peer`."""

    kind: ImpairmentKind
    node: int
    peer: int = 0
    amount: float = 1.0
    """The strength. Its unit depends on the kind:

    - seconds for delay, slow-sync and jump;
    - a probability for reset and failing-io;
    - bytes per second for throttle;
    - bytes for mtu;
    - a factor for drift.
    """


class Impairments(Links):
    """The active impairments of a cluster, and its links with them applied."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__()
        self._rng = rng
        self._by_fault: dict[int, Sequence[Impairment]] = {}
        self._by_place: dict[tuple[str, int, int], list[tuple[int, float]]] = {}
        self._impaired_links: set[tuple[int, int]] = set()
        self._half_open_s: dict[tuple[int, int], float] = {}
        self.hits = Counter[int]()

    def set_fault(self, fault: int, impairments: Sequence[Impairment]) -> None:
        """Replace the impairments of the fault with this number."""
        for impairment in self._by_fault.pop(fault, ()):
            if impairment.kind == "cut":
                self.heal(impairment.node, impairment.peer)
        for impairment in impairments:
            if impairment.kind == "cut":
                self.cut(impairment.node, impairment.peer)
            elif impairment.kind == "half-open":
                self._half_open_s[impairment.node, impairment.peer] = asyncio.get_running_loop().time()
        if impairments:
            self._by_fault[fault] = impairments
        self._by_place = {}
        for number, active in self._by_fault.items():
            for impairment in active:
                self._by_place.setdefault(impairment[:3], []).append((number, impairment.amount))
        self._impaired_links = {(node, peer) for _, node, peer in self._by_place}

    def amount(self, kind: ImpairmentKind, node: int, peer: int = 0) -> float:
        """Return the strength of an impairment, 0 if it is not active."""
        active = self._by_place.get((kind, node, peer))
        return sum(amount for _, amount in active) if active else 0.0

    def hit(self, kind: ImpairmentKind, node: int, peer: int = 0) -> float:
        """Return `amount`, and count an affected operation."""
        total = 0.0
        for fault, amount in self._by_place.get((kind, node, peer), ()):
            self.hits[fault] += 1
            total += amount
        return total

    def hit_once(self, kind: ImpairmentKind, node: int, counted: set[int]) -> float:
        """Return `amount` for an operation that lasts, and count it for each fault that is not yet in `counted`."""
        faults = {fault for fault, _ in self._by_place.get((kind, node, 0), ())} - counted
        self.hits.update(faults)
        counted |= faults
        return self.amount(kind, node)

    def hit_by_chance(self, kind: ImpairmentKind, node: int, peer: int = 0) -> bool:
        """Decide whether an impairment whose amount is a probability affects an operation, and count it."""
        chance = self.amount(kind, node, peer)
        return bool(chance and self._rng.random() < chance and self.hit(kind, node, peer))

    async def pass_through(self, source: int, target: int, size: int = 0, opened_s: float = inf) -> None:
        """Delay a frame of `size` bytes as the link demands. Raises PeerGoneError when its connection breaks."""
        if (source, target) not in self._impaired_links:
            return
        if opened_s < self._half_open_s.get((source, target), -inf) and self.hit("half-open", source, target):
            await asyncio.sleep(MAX_WAIT_S)
            raise PeerGoneError(f"the connection from node {source} to node {target} has timed out")
        if size > self.amount("mtu", source, target) and self.hit("mtu", source, target):
            await self._retransmit(source, target, size)
        if self.hit_by_chance("reset", source, target):
            raise PeerGoneError(f"the connection from node {source} to node {target} was reset")
        if delay_s := self.hit("delay", source, target):
            await asyncio.sleep(delay_s)
        if bytes_per_s := self.hit("throttle", source, target):
            await asyncio.sleep(size / bytes_per_s)
        if self.hit("cut", source, target):
            await super().pass_through(source, target)

    async def _retransmit(self, source: int, target: int, size: int) -> None:
        """Hold a frame back until the link carries its size. Raises PeerGoneError after `MAX_WAIT_S`."""
        for _ in range(round(MAX_WAIT_S / HANG_POLL_S)):
            await asyncio.sleep(HANG_POLL_S)
            if not 0 < self.amount("mtu", source, target) < size:
                return
        raise PeerGoneError(f"the link from node {source} to node {target} drops messages of {size} bytes")


class ImpairedClock:
    """A node's wall clock, which can jump and drift; implements SystemClock."""

    def __init__(self, clock: SystemClock, node: int, impairments: Impairments) -> None:
        self._clock = clock
        self._node = node
        self._impairments = impairments
        self._exact_ms = clock.shown_ms()

    def shown_ms(self) -> int:
        """Return the displayed time in ms since the epoch."""
        now_ms, drift = self._clock.shown_ms(), self._impairments.hit("drift", self._node)
        if not drift:
            self._exact_ms = now_ms
        return now_ms + round(drift * (now_ms - self._exact_ms) + 1000 * self._impairments.hit("jump", self._node))


class ImpairedDisk:
    """A node's disk, which can be slow, failing or full. Methods of Disk that are not defined here are passed on."""

    def __init__(self, disk: Disk, node: int, impairments: Impairments) -> None:
        self.on_failed_sync: Callbacks[str] = Callbacks()
        """Runs with the path of each file whose sync this disk makes fail."""
        self._disk = disk
        self._node = node
        self._impairments = impairments

    def __getattr__(self, name: str) -> Any:
        return getattr(self._disk, name)

    def open(self, path: str, *, create: bool = False) -> _ImpairedFile:
        self._require_descriptor(path)
        return _ImpairedFile(self._disk.open(path, create=create), self)

    def read_file(self, path: str) -> bytes:
        self.require_readable(path)
        return self._disk.read_file(path)

    async def sync(self, files: Sequence[_ImpairedFile]) -> None:
        # Call the disk first: it must get the files before their owner can close them.
        await self._disk.sync([file.file for file in files])
        try:
            await self._impair_sync()
        except OSError:
            for file in files:
                self.on_failed_sync.run(file.file.path)
            raise

    async def write_out(self, file: _ImpairedFile) -> None:
        await self._disk.write_out(file.file)

    async def read_in_thread(self, file: _ImpairedFile, job: Callable[[], object]) -> object:
        return await self._disk.read_in_thread(file.file, job)

    async def write_atomic(self, path: str, data: Buffer) -> None:
        self._require_descriptor(path)
        self.require_space(path)
        self.require_working(path)
        await self._impair_sync()
        await self._disk.write_atomic(path, data)

    def free_bytes(self) -> int:
        return 0 if self._impairments.hit("full", self._node) else self._disk.free_bytes()

    def require_space(self, path: str) -> None:
        """Raise OSError while the disk is full."""
        if self._impairments.hit("full", self._node):
            raise OSError(errno.ENOSPC, "No space left on device", path)

    def require_working(self, path: str) -> None:
        """Raise OSError if a read or a write fails."""
        if self._impairments.hit_by_chance("failing-io", self._node):
            raise OSError(errno.EIO, "Input/output error", path)

    def require_readable(self, path: str) -> None:
        """Raise OSError if a read fails."""
        self.require_working(path)
        if self._impairments.hit("failing-read", self._node):
            raise OSError(errno.EIO, "Input/output error", path)

    def _require_descriptor(self, path: str) -> None:
        if self._impairments.hit("no-files", self._node):
            raise OSError(errno.EMFILE, "Too many open files", path)

    async def _impair_sync(self) -> None:
        left_s, counted = inf, set[int]()
        # The fault may end, or be followed by another one.
        while (left_s := min(left_s, self._impairments.hit_once("slow-sync", self._node, counted))) > 0:
            await asyncio.sleep(min(left_s, HANG_POLL_S))
            left_s -= HANG_POLL_S
        if self._impairments.hit("failing-sync", self._node):
            raise OSError(errno.EIO, "Input/output error")


class _ImpairedFile:
    def __init__(self, file: DiskFile, disk: ImpairedDisk) -> None:
        self.file = file
        self._disk = disk

    def __getattr__(self, name: str) -> Any:
        return getattr(self.file, name)

    @property
    def size(self) -> int:
        return self.file.size

    def append(self, data: Buffer) -> None:
        self._disk.require_space(self.file.path)
        self._disk.require_working(self.file.path)
        self.file.append(data)

    def read(self, position: int, length: int) -> memoryview:
        self._disk.require_readable(self.file.path)
        return self.file.read(position, length)

    def read_uncached(self, position: int, length: int) -> memoryview:
        self._disk.require_readable(self.file.path)
        return self.file.read_uncached(position, length)

    def read_cached(self, position: int, length: int) -> memoryview:
        self._disk.require_readable(self.file.path)
        return self.file.read_cached(position, length)
