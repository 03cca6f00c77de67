"""A cluster of real processes on this machine, which the test starts and removes."""

import asyncio
import os
import random
import shutil
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import aiofiles
import msgspec

from ottla.chaos.errors import ChaosError
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.targets import busy_process, node_process
from ottla.chaos.targets.client_proxy import PROXIED_FAULTS, ClientProxy
from ottla.chaos.targets.impairments import Impairment
from ottla.chaos.targets.kafka_admin import KafkaTargetAdmin
from ottla.chaos.targets.lossy_file_system import LossyFileSystem, can_mount
from ottla.chaos.targets.ports import ACTIONS, TargetAdmin, TargetType
from ottla.client.kafka.client import KafkaSockets
from ottla.cluster.ports import CANNOT_LISTEN
from ottla.common.child_process import ChildProcess
from ottla.common.concurrency import run_uncancelled, run_until_first_ends, wait_for_futures
from ottla.common.wording import counted
from ottla.local.cluster import STOP_TIMEOUT_S
from ottla.local.layout import LocalNode, write_configs
from ottla.local.ports import free_base_port
from ottla.local.processes import last_lines
from ottla.test_cluster.nodes import Action

SIGNALS = {"kill": signal.SIGKILL, "stop": signal.SIGTERM, "pause": signal.SIGSTOP, "resume": signal.SIGCONT}
DISK_BYTES = 4 << 30
"""The size of a node's own file system. Its image takes only the space that is used."""
PORT_ATTEMPTS = 5
"""Another program can take a free port before the node binds it."""
JOIN_WAIT_S = 30.0
"""After this time, the test's check of the cluster's health takes over, which can say what is wrong."""


class ProcessTarget:
    """Implements ChaosTarget and OwnedTarget."""

    target_type: TargetType = "new"
    is_ottla = True
    sockets: KafkaSockets | None = None
    watches: tuple[str, ...] = ("crash",)

    def __init__(self, scenario: ChaosScenario, out: Path) -> None:
        self._scenario = scenario
        self._out = out
        """Holds the data while the test runs, and the logs of the nodes afterwards."""
        cuts_power = any("power-cut" in rule.kinds for rule in scenario.faults) and can_mount()
        self.actions = ACTIONS[self.target_type] - (set() if cuts_power else {"power-cut"})
        if sys.platform != "linux":
            self.actions -= {"reclaim"}
        self._disks: dict[int, LossyFileSystem] = {}
        self.description = counted(scenario.nodes, "Ottla process", "Ottla processes")
        self.ids = tuple(range(1, scenario.nodes + 1))
        self.grpc = self.kafka = ""
        self._admin = KafkaTargetAdmin()
        self.admin: TargetAdmin = self._admin
        self.damaged: set[int] = set()
        self.damaged_replicas: set[tuple[int, str]] = set()
        self._folder: Path | None = None
        self._nodes: dict[int, LocalNode] = {}
        self._processes: dict[int, ChildProcess] = {}
        self._readers: dict[int, asyncio.StreamReader] = {}
        self._writers: dict[int, asyncio.StreamWriter] = {}
        self._busy: list[ChildProcess] = []
        self._started: asyncio.Queue[tuple[int, ChildProcess, asyncio.StreamReader]] = asyncio.Queue()
        self._joined: set[ChildProcess] = set()
        self._commands: dict[int, bytes] = {}
        self._hits = Counter[int]()
        self._proxy = ClientProxy()
        self._overrides: dict[int, list[str]] = {}

    async def open(self) -> None:
        for _ in range(PORT_ATTEMPTS):
            await self._start_cluster()
            if not (problem := await self._wait_for_ports()):
                break
            await self._remove_cluster()
        else:
            raise ChaosError(problem)
        for _ in range((os.cpu_count() or 1) if self._scenario.host_load else 0):
            self._busy.append(ChildProcess.spawn("-P", busy_process.__file__, str(self._scenario.host_load)))

    async def _start_cluster(self) -> None:
        self._folder = Path(tempfile.mkdtemp(prefix="cluster-", dir=self._out))
        port = free_base_port(len(self.ids), random.Random())
        nodes = write_configs(self._folder, len(self.ids), port, self._scenario.node_settings)
        self._nodes = {node.node_id: node for node in nodes}
        self._admin.client.addresses = {node.node_id: node.kafka for node in nodes}
        advertised = [await self._advertise(node) for node in nodes]
        self.grpc, self.kafka = map(",".join, zip(*advertised, strict=True))
        for node in self.ids:
            if "power-cut" in self.actions:
                self._disks[node] = LossyFileSystem(self._folder / f"node{node}.img", self._data(node))
                await run_uncancelled(asyncio.to_thread(self._disks[node].make, DISK_BYTES))
            await self._start_node(node)

    async def _wait_for_ports(self) -> str:
        """Wait until all nodes have joined, or one has ended. Returns the error of a node whose port is taken."""

        async def wait_until_joined() -> None:
            for node, process in self._processes.items():
                await self._read_progress(process, self._readers[node], until_joined=True)
                if process not in self._joined:
                    await process.exit_code()

        ends = [process.exit_code() for process in self._processes.values()]
        await run_until_first_ends(wait_until_joined(), wait_for_futures(ends, timeout_s=JOIN_WAIT_S, until_first=True))
        ended = (node for node, process in self._processes.items() if process.has_ended)
        return next(filter(None, map(self._port_error, ended)), "")

    def _port_error(self, node: int) -> str:
        """Return the error of a node that has ended because it could not bind a port, or else an empty string."""
        line = last_lines(self._nodes[node], 1)
        return f"node {node} could not start: {line.removeprefix('ottla: ')}" if CANNOT_LISTEN in line else ""

    async def _advertise(self, node: LocalNode) -> tuple[str, str]:
        """Return the gRPC and Kafka addresses for clients. They are the proxy's if a fault needs it."""
        if all(kind not in PROXIED_FAULTS for rule in self._scenario.faults for kind in rule.kinds):
            return node.grpc, node.kafka
        grpc, kafka = [await self._proxy.listen_for(node.node_id, address) for address in (node.grpc, node.kafka)]
        self._overrides[node.node_id] = [f"advertised.listeners=GRPC://{grpc},KAFKA://{kafka}"]
        return grpc, kafka

    async def close(self) -> None:
        for process in self._busy:
            process.connection.close()
            await process.exit_code()
        self._admin.client.close()
        await self._remove_cluster()

    async def _remove_cluster(self) -> None:
        await self._proxy.close()
        for node in self._processes:
            await self.perform("kill", node)
            shutil.move(self._nodes[node].log, self._out / self._nodes[node].log.name)
        for writer in self._writers.values():
            writer.close()
        for disk in self._disks.values():
            await asyncio.to_thread(disk.unmount_lazily)
        if self._folder is not None:
            await asyncio.to_thread(shutil.rmtree, self._folder)
        self._folder, self._processes, self._disks, self._started = None, {}, {}, asyncio.Queue()

    async def perform(self, action: Action, node: int) -> None:
        process = self._processes[node]
        if action == "start":
            if process.has_ended:
                self._writers[node].close()
                await self._start_node(node)
            return
        if action == "power-cut":
            await self.perform("kill", node)
            await asyncio.to_thread(self._disks[node].cut_power)
            await asyncio.to_thread(self._disks[node].remount)
            return
        if action not in ("kill", "stop"):
            process.send_signal(SIGNALS[action])
        elif not await process.stop(SIGNALS[action], STOP_TIMEOUT_S):
            raise ChaosError(f"node {node} has not stopped after {STOP_TIMEOUT_S:g} s; see its log")

    async def _start_node(self, node: int) -> None:
        overrides = [*self._nodes[node].identity_overrides(), *self._overrides.get(node, ())]
        arguments = [str(self._nodes[node].config), str(node), *overrides]
        with self._nodes[node].log.open("ab") as log:
            process = self._processes[node] = ChildProcess.spawn("-m", node_process.__name__, *arguments, stderr=log)
        self._readers[node], self._writers[node] = await asyncio.open_connection(sock=process.connection)
        self._writers[node].write(b"".join(self._commands.values()))
        self._started.put_nowait((node, process, self._readers[node]))

    def has_joined(self, node: int) -> bool:
        return self._processes[node] in self._joined

    async def watch(self, recorder: HistoryRecorder) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(self._watch_process(*await self._started.get(), recorder))

    async def _read_progress(
        self, process: ChildProcess, lines: asyncio.StreamReader, *, until_joined: bool = False
    ) -> None:
        # A node that ends with unread commands resets its connection.
        with suppress(ConnectionError):
            async for line in lines:
                progress = msgspec.json.decode(line, type=node_process.NodeProgress)
                self._hits.update(progress.hits)
                if progress.has_joined:
                    self._joined.add(process)
                    if until_joined:
                        return

    async def _watch_process(
        self, node: int, process: ChildProcess, lines: asyncio.StreamReader, recorder: HistoryRecorder
    ) -> None:
        """Raises ChaosError if a port of the node was taken. Clients know its address by now, so it cannot move."""
        await self._read_progress(process, lines)
        had_joined = process in self._joined
        self._joined.discard(process)
        code = await process.exit_code()
        if code > 0 and (problem := self._port_error(node)):
            raise ChaosError(problem)
        # A positive code after a signal means that a controlled shutdown has failed.
        if (not process.was_stopped or (had_joined and code > 0)) and node not in self.damaged:
            text = f"node {node} ended with code {code}: {last_lines(self._nodes[node], 1)}"
            recorder.record_violation("crash", text)

    def impair(self, fault: int, impairments: Sequence[Impairment]) -> None:
        self._proxy.impairments.set_fault(fault, impairments)
        line = self._commands[fault] = msgspec.json.encode((fault, impairments)) + b"\n"
        if not impairments:
            del self._commands[fault]
        for writer in self._writers.values():
            if not writer.is_closing():
                writer.write(line)

    def hits(self, fault: int) -> int:
        return self._hits[fault] + self._proxy.impairments.hits[fault]

    def file_sizes(self, node: int) -> dict[str, int]:
        root = self._data(node)
        sizes = {}
        for path in sorted(Path(folder, name) for folder, _, names in os.walk(root) for name in names):
            # A running node deletes and renames files.
            with suppress(FileNotFoundError):
                sizes[str(path.relative_to(root))] = path.stat().st_size
        return sizes

    async def read_data_file(self, node: int, path: str) -> bytes:
        async with aiofiles.open(self._data(node) / path, "rb") as file:
            return await file.read()

    async def replace_data_file(self, node: int, path: str, content: bytes | None) -> None:
        if content is None:
            deleted = self._data(node) / path
            (deleted.rmdir if deleted.is_dir() else deleted.unlink)()
            return
        async with aiofiles.open(self._data(node) / path, "wb") as file:
            await file.write(content)

    async def patch_data_file(self, node: int, path: str, position: int, data: bytes) -> None:
        async with aiofiles.open(self._data(node) / path, "r+b") as file:
            await file.seek(position)
            await file.write(data)

    async def erase_data(self, node: int) -> None:
        if node in self._disks:
            await asyncio.to_thread(self._disks[node].unmount)
            await asyncio.to_thread(self._disks[node].make, DISK_BYTES)
        else:
            await asyncio.to_thread(shutil.rmtree, self._data(node))

    def _data(self, node: int) -> Path:
        # Not the setting log.dir: a scenario must not make the test delete a directory that it has not created.
        return self._nodes[node].folder / f"node{node}"
