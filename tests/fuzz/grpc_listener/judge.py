"""Checks a fuzzed node: every call ends, none causes an internal error or blocks others, memory is bounded."""

import asyncio
import traceback
from pathlib import Path

import grpc
import psutil

from tests.fuzz.grpc_listener.callers import Caller
from tests.fuzz.grpc_listener.calls import Call
from tests.fuzz.grpc_listener.loop_time import LoopTime
from tests.integration.node_logs import COMPLAINTS, REPEATED_MAX

ENDS_S = 30.0
"""How long a call may continue after its caller has left. It allows for a busy machine."""
MEMORY_MB = 2048
HELD_S = 0.05
KEPT = 20
SHOWN = 2000
# The columns of a log line between the timestamp and the details.
EVENT = slice(28, 75)
# These statuses mean that the node hit an unhandled error.
BUGS = (grpc.StatusCode.UNKNOWN, grpc.StatusCode.INTERNAL)


class Judge:
    """Collects one problem of each kind in `found`, with the input that caused it. `held_s` is LoopTime's limit."""

    def __init__(self, held_s: float = HELD_S) -> None:
        self.found: dict[str, str] = {}
        self.calls = 0
        self.ended: dict[str, int] = {}
        self.loop_time = LoopTime(held_s)

    async def call(self, caller: Caller, call: Call) -> None:
        """Make a call, wait for its end, and record the outcome."""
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
        """Record a problem, unless one of its kind is already known."""
        if what not in self.found and len(self.found) < KEPT:
            self.found[what] = told[: 2 * SHOWN]
            print(f"\nFOUND {what}\n{self.found[what]}", flush=True)

    def look_at_memory(self) -> int:
        """Megabytes that this process has in use."""
        used = psutil.Process().memory_info().rss >> 20
        if used > MEMORY_MB:
            self.wrong("memory", f"{used} MB after {self.calls} calls")
        return used

    def look_at_loop(self) -> None:
        """Record the steps that have blocked the event loop for too long since the last call."""
        for each in self.loop_time.told:
            self.wrong(f"the loop was held by {each.what}", f"{each.seconds * 1000:.0f} ms: {each.told}")
        self.loop_time.told.clear()

    def look_at_log(self, log: Path) -> None:
        """Record tracebacks and repeated errors in the log. No client may cause them."""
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
