"""One app in several simulated processes, and their faults."""

import asyncio
import random

from ottla.app.app import App
from ottla.dead_letters.open_dead_letters import OpenDeadLetters
from tests.ottla.app.harness import Harness, Process


class Workers:
    """Processes that run the group "billing". Subclasses define its handlers."""

    def __init__(self, seed: int) -> None:
        self.harness = Harness(seed)
        self.rng: random.Random = self.harness.rng
        self.processes: list[tuple[Process, App]] = []
        self.fixed: set[tuple[int, int]] = set()
        """Partitions and offsets of the records that were redriven."""

    def listen(self, app: App, process: Process) -> None:
        """Add the handlers."""
        raise NotImplementedError

    async def begin(self) -> None:
        """Start another process."""
        process, app = Process(self.harness), App("billing")
        self.listen(app, process)
        await app.serve(process)
        self.processes.append((process, app))

    async def harm(self) -> None:
        """Start, kill, silence or stop a process, or send dead letters again."""
        living = [each for each in self.processes if not each[0].dead]
        kind = self.rng.random()
        if kind < 0.3 or not living:
            await self.begin()
            return
        process, app = self.rng.choice(living)
        if kind < 0.5:
            process.kill()
        elif kind < 0.7 and process.member is not None:
            now_s = asyncio.get_running_loop().time()
            process.member.silent_until_s = now_s + self.rng.random() * 5
            self.harness.expire(process.member)
        elif kind < 0.8:
            self.processes.remove((process, app))
            await self.stop(process, app)
        else:
            await self.redrive(killed=self.rng.random() < 0.5)

    async def stop(self, process: Process, app: App) -> None:
        """Stop an app gracefully. A handler that is still running may kill the process meanwhile."""
        stopping = asyncio.get_running_loop().create_task(app.stop())
        died = asyncio.get_running_loop().create_task(process.died.wait())
        await asyncio.wait((stopping, died), return_when=asyncio.FIRST_COMPLETED)
        died.cancel()
        if not process.dead:
            stopping.result()

    async def redrive(self, *, killed: bool) -> None:
        """Mark the dead letters as fixed and redrive them."""
        process = Process(self.harness)
        dead_letters = OpenDeadLetters(process, "billing")
        found = await dead_letters.find()
        self.fixed.update((each.origin.partition, each.origin.offset) for each in found)
        work = asyncio.get_running_loop().create_task(dead_letters.redrive(found))
        if killed:
            await asyncio.sleep(self.rng.random() * 0.2)
            process.kill()
            work.cancel()
        await asyncio.wait([work])

    async def end(self) -> None:
        """Cancel the tasks of killed processes, and any that those start meanwhile."""
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in others:
                task.cancel()
            await asyncio.wait(others, timeout=1)
