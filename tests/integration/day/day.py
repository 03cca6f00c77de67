"""A day in the life of examples/shop: deployments, outages, and processes that are killed."""

import asyncio
import random
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import msgspec

import ottla
from ottla.common.concurrency import shielded
from ottla.local.cluster import LocalCluster
from tests.integration.day.books import Books, differences
from tests.integration.day.machines import WORKERS, Machine, Program, release
from tests.integration.day.timeline import Timeline
from tests.ottla.database.postgres import Postgres
from tests.support.timeouts import LIMIT_S

DAY_S = 600.0
CHECK_S, OUTAGE_S, BAD_RELEASE_S = 90.0, 180.0, 45.0
"""These durations apply to a day of ten minutes. A shorter day scales them down."""
PAUSE_S = 4.0, 14.0
"""The pause between two faults. A shorter day does not scale it, because processes need some seconds to start."""
AWAY_S, FROZEN_S = (1.0, 10.0), (1.0, 60.0)
"""How long a node or the database is down, and a process is frozen. Workers lose their partitions after 45 s."""
MACHINES = 2
FAILED = re.compile(r"a process has ended \(exit code.*")
"""`ottla run` logs this if a worker exits by itself."""


class Day:
    """The shop, billing on several machines, a database and a cluster."""

    def __init__(self, folder: Path, cluster: LocalCluster, postgres: Postgres, seed: int, length_s: float) -> None:
        self._folder = folder
        self._cluster = cluster
        self._postgres = postgres
        self._rng = random.Random(seed)
        self._factor = length_s / DAY_S
        url = postgres.database()
        self._books = Books(url)
        self._environment = {
            "OTTLA_BOOTSTRAP": cluster.bootstrap,
            "SHOP_DATABASE": url,
            "SHOP_CHECK_S": str(CHECK_S * self._factor),
        }
        self._cluster_lock = asyncio.Lock()
        """Held while nodes are away on purpose."""
        self._releases = 0
        self._started: list[Machine] = []
        self._release = folder
        self._machines: list[Machine] = []
        self._shop: Program
        self._background: asyncio.TaskGroup
        self.timeline: Timeline
        self.problems: list[str] = []

    async def live(self, *, quiet: bool) -> None:
        """Open the shop, break everything, and wait until all orders are processed."""
        self._ottla("topics", "create", "orders", "--partitions", "6")
        self._ottla("topics", "create", "payments", "--partitions", "6")
        self._release = self._new_release()
        self._open_shop()
        self.timeline = Timeline(self._books, quiet=quiet)
        try:
            await self._be_open()
            await self._close()
        finally:
            self._kill_all()

    async def _be_open(self) -> None:
        async with asyncio.TaskGroup() as self._background:
            await self._start_machines()
            self.timeline.add(f"the shop is open; {MACHINES} machines with {WORKERS} workers each charge its customers")
            faults = self._background.create_task(self._break_things())
            await self._pause(60)
            await self._deploy()
            await self._pause(60)
            await self._deploy_badly()
            await self._pause(45)
            await self._lose_the_cluster()
            await self._pause(45)
            faults.cancel()

    def _ottla(self, *words: str) -> str:
        """Run a command, and return what it prints."""
        done = subprocess.run(
            [sys.executable, "-m", "ottla", *words, "--bootstrap", self._cluster.bootstrap],
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    async def _pause(self, seconds: float) -> None:
        """Sleep for a duration that is scaled to the length of the day."""
        await asyncio.sleep(seconds * self._factor)

    def _open_shop(self) -> None:
        self._shop = Program(["shop.py"], self._release, self._folder / "shop.log", self._environment)

    # Deployments

    def _new_release(self, *, bad: bool = False) -> Path:
        self._releases += 1
        return release(self._folder / f"release-{self._releases}", bad=bad)

    async def _start_machines(self) -> None:
        """Replace the machines one at a time. The old ones finish their running handlers."""
        for place in range(MACHINES):
            machine = self._new_machine()
            if place == len(self._machines):
                self._machines.append(machine)
                continue
            await machine.ready()
            old, self._machines[place] = self._machines[place], machine
            self._background.create_task(self._retire(old))
        await asyncio.gather(*(each.ready() for each in self._machines))

    def _new_machine(self) -> Machine:
        name = f"machine-{len(self._started) + 1}"
        self._started.append(Machine(name, self._release, self._folder / f"{name}.log", self._environment))
        return self._started[-1]

    async def _retire(self, machine: Machine) -> None:
        if not machine.was_disturbed:
            # It may just have replaced a killed machine. A Python that is still starting cannot handle SIGTERM.
            await machine.ready()
        code = await machine.stop(CHECK_S * self._factor + LIMIT_S)
        if code and not machine.was_disturbed:
            self.problems.append(f"{machine.name} ended with exit code {code}: {machine.text[-500:]}")

    async def _deploy(self) -> None:
        self._release = self._new_release()
        self.timeline.add(f"release {self._releases} is deployed, one machine after the other")
        await self._start_machines()
        self.timeline.add(f"release {self._releases} runs on all machines")

    async def _deploy_badly(self) -> None:
        good, self._release = self._release, self._new_release(bad=True)
        self.timeline.add(
            f"release {self._releases} is deployed: it expects a field that no order has", "bad deployments"
        )
        await self._start_machines()
        await self._pause(BAD_RELEASE_S)
        self._release = good
        self.timeline.add("somebody notices, and deploys the last release again")
        await self._start_machines()
        self.timeline.add("the last release runs again on all machines")

    # Faults

    async def _lose_the_cluster(self) -> None:
        async with self._cluster_lock:
            for node in self._cluster.nodes:
                await asyncio.to_thread(self._cluster.kill, node.node_id)
            self.timeline.add("the whole cluster is down", "cluster outages")
            await self._pause(OUTAGE_S)
            await self._cluster.up()
            self.timeline.add("the cluster is up again")

    async def _break_things(self) -> None:
        """Inject a random fault every few seconds."""
        faults: list[Callable[[], Coroutine[Any, Any, None]]] = [
            *[self._kill_worker] * 4,
            *[self._freeze_worker] * 2,
            *[self._kill_node] * 2,
            *[self._kill_database] * 2,
            self._freeze_node,
            self._kill_machine,
            self._kill_shop,
        ]
        while True:
            await asyncio.sleep(self._rng.uniform(*PAUSE_S))
            fault = self._rng.choice(faults)
            if fault in (self._kill_node, self._freeze_node) and self._cluster_lock.locked():
                fault = self._kill_worker
            # Shielded, so that the fault runs to completion even if the day ends.
            await shielded(self._background.create_task(fault()))

    async def _kill_worker(self) -> None:
        machine = self._rng.choice(self._machines)
        if workers := machine.workers():
            machine.was_disturbed = True
            machine.signal_worker(self._rng.choice(workers), signal.SIGKILL)
            self.timeline.add(f"a worker on {machine.name} is killed", "workers killed")

    async def _freeze_worker(self) -> None:
        machine = self._rng.choice(self._machines)
        if workers := machine.workers():
            worker, duration_s = self._rng.choice(workers), self._rng.uniform(*FROZEN_S)
            machine.was_disturbed = True
            machine.signal_worker(worker, signal.SIGSTOP)
            self.timeline.add(f"a worker on {machine.name} is frozen for {duration_s:.0f} s", "workers frozen")
            self._background.create_task(self._resume(machine, worker, duration_s))

    async def _resume(self, machine: Machine, worker: int, after_s: float) -> None:
        await asyncio.sleep(after_s)
        machine.signal_worker(worker, signal.SIGCONT)

    async def _kill_machine(self) -> None:
        place = self._rng.randrange(MACHINES)
        machine, new = self._machines[place], self._new_machine()
        self._machines[place] = new
        machine.was_killed = True
        machine.kill()
        self.timeline.add(f"`ottla run` on {machine.name} is killed; {new.name} replaces it", "machines killed")

    async def _kill_shop(self) -> None:
        self._shop.kill()
        self._open_shop()
        self.timeline.add("the shop is killed, and starts again", "shops killed")

    async def _kill_node(self) -> None:
        node, duration_s = self._rng.choice(self._cluster.nodes).node_id, self._rng.uniform(*AWAY_S)
        async with self._cluster_lock:
            await asyncio.to_thread(self._cluster.kill, node)
            self.timeline.add(f"node {node} is killed, and is down for {duration_s:.0f} s", "nodes killed")
            await asyncio.sleep(duration_s)
            self._cluster.start(node)
            await self._cluster.wait_serving([node])

    async def _freeze_node(self) -> None:
        node, duration_s = self._rng.choice(self._cluster.nodes).node_id, self._rng.uniform(*AWAY_S)
        async with self._cluster_lock:
            self._cluster.pause(node)
            self.timeline.add(f"node {node} is frozen for {duration_s:.0f} s", "nodes frozen")
            await asyncio.sleep(duration_s)
            self._cluster.resume(node)

    async def _kill_database(self) -> None:
        duration_s = self._rng.uniform(*AWAY_S)
        await asyncio.to_thread(self._postgres.stop)
        self.timeline.add(f"PostgreSQL is killed, and is down for {duration_s:.0f} s", "databases killed")
        await asyncio.sleep(duration_s)
        await asyncio.to_thread(self._postgres.start)

    # The end

    async def _close(self) -> None:
        """Wait until everything is processed, and check it."""
        self._shop.kill()
        self.timeline.add("the shop closes; billing finishes its work")
        # Some customers have several orders that take long.
        ends_s = time.monotonic() + 5 * CHECK_S * self._factor + LIMIT_S
        while time.monotonic() < ends_s:
            if not await self._differences():
                break
            await asyncio.sleep(1)
        self.timeline.add("the day is over")
        for machine in self._machines:
            if machine.process.poll() is not None or len(machine.workers()) < WORKERS:
                self.problems.append(f"workers on {machine.name} have stopped")
            await self._retire(machine)
        for log in sorted(self._folder.glob("machine-*.log")):
            self.problems += [f"{log.name}: {line}" for line in FAILED.findall(log.read_text(encoding="utf-8"))]
        # Once more, because the machines may have finished something.
        self.problems += await self._differences()

    async def _differences(self) -> list[str]:
        """Compare what has happened with what should have."""
        books = self._books
        found = differences("payment", books.valid(), books.payments())
        found += differences("receipt", books.valid(), books.receipts())
        return found or await self._wrong_dead_letters()

    async def _wrong_dead_letters(self) -> list[str]:
        """A worker that is killed may write a dead letter twice."""
        found = set()
        async with ottla.DeadLetters("billing", bootstrap=self._cluster.bootstrap) as letters:
            for entry in await letters.find():
                _, letter = await letters.dead_letter(entry.number)
                order = msgspec.json.decode(letter.value or b"{}")
                found.add((order["customer"], order["number"]))
        wrong = self._books.wrong()
        return [f"dead letters: {sorted(found)}; wrong orders: {sorted(wrong)}"] if found != wrong else []

    def _kill_all(self) -> None:
        """End what still runs after an error."""
        for program in (*self._started, self._shop):
            if program.process.poll() is None:
                program.kill()

    def summary(self) -> dict[str, object]:
        """Return the result for other programs."""
        return {
            "faults": self.timeline.faults,
            "problems": self.problems,
            "events": [each._asdict() | {"counts": each.counts._asdict()} for each in self.timeline.events],
        }

    def report(self) -> str:
        """Return the result for people."""
        faults = self.timeline.faults
        kinds = ", ".join(f"{count} {kind}" for kind, count in faults.most_common())
        result = "Each order was charged once, and the orders of a customer in their order."
        return f"{faults.total()} faults: {kinds}.\n" + ("\n".join(self.problems) or result)
