"""Checks a fuzzed node: every call ends, none causes an internal error or blocks others, memory is bounded."""

import asyncio
import resource
import traceback
from pathlib import Path

import grpc

from tests.fuzz.grpc_listener.callers import Caller
from tests.fuzz.grpc_listener.calls import Call
from tests.fuzz.grpc_listener.loop_time import LoopTime
from tests.integration.node_logs import COMPLAINTS, REPEATED_MAX

ENDS_S = 30.0
"""How long a call may go on after its caller has left, on a machine that is busy."""
MEMORY_MB = 2048
HELD_S = 0.05
KEPT = 20
SHOWN = 2000
# Of a line in the log, what lies between the time and the details.
EVENT = slice(28, 75)
# A status that says: something happened that nobody thought of.
BUGS = (grpc.StatusCode.UNKNOWN, grpc.StatusCode.INTERNAL)
PAGE_BYTES = resource.getpagesize()


class Judge:
    """found: what is wrong, of each kind one, with the input that has shown it. `held_s`: of LoopTime."""

    def __init__(self, held_s: float = HELD_S) -> None:
        self.found: dict[str, str] = {}
        self.calls = 0
        self.ended: dict[str, int] = {}
        self.loop_time = LoopTime(held_s)

    async def call(self, caller: Caller, call: Call) -> None:
        """Have it made, to its end."""
        name = f"{call.method.name} {call.number}"
        task = asyncio.create_task(caller.make(call), name=f"{caller.BEGIN}{name}")
        done, _ = await asyncio.wait({task}, timeout=call.max_wait_s + ENDS_S)
        self.calls += 1
        if not done:
            self.wrong(f"{call.method.name} does not end", f"{call}\n{task!r}")
            task.cancel()
        elif error := task.exception():
            where = traceback.extract_tb(error.__traceback__)[-1]
            told = "".join(traceback.format_exception(error))
            self.wrong(f"{type(error).__name__} in {where.name}:{where.lineno}", f"{call}\n{told[-SHOWN:]}")
        elif (status := task.result()) in BUGS:
            self.wrong(f"{call.method.name} ends with {status}", str(call))
        else:
            name = f"{call.method.name} {status.name if status else 'left'}"
            self.ended[name] = self.ended.get(name, 0) + 1

    def wrong(self, what: str, told: str) -> None:
        """Keep the first of a kind."""
        if what not in self.found and len(self.found) < KEPT:
            self.found[what] = told[: 2 * SHOWN]
            print(f"\nFOUND {what}\n{self.found[what]}", flush=True)

    def look_at_memory(self) -> int:
        """Megabytes that this process has in use."""
        pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1])
        used = pages * PAGE_BYTES >> 20
        if used > MEMORY_MB:
            self.wrong("memory", f"{used} MB after {self.calls} calls")
        return used

    def look_at_loop(self) -> None:
        """Return what has blocked the event loop for too long since the last call."""
        for each in self.loop_time.told:
            self.wrong(f"the loop was held by {each.what}", f"{each.seconds * 1000:.0f} ms: {each.told}")
        self.loop_time.told.clear()

    def look_at_log(self, log: Path) -> None:
        """No node complains of what a client does."""
        lines = log.read_text(encoding="utf-8", errors="replace").splitlines()
        for number, line in enumerate(lines):
            if COMPLAINTS.search(line):
                self.wrong(f"log: {line[:100]}", "\n".join(lines[max(number - 3, 0) : number + 40]))
        errors: dict[str, list[str]] = {}
        for line in lines:
            if "[error " in line:
                errors.setdefault(line[EVENT].strip(), []).append(line)
        for event, told in errors.items():
            if len(told) > REPEATED_MAX:
                self.wrong(f"log: {event}", f"{len(told)} times, at last {told[-1]}")
