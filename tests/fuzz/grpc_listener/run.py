"""Fuzzes the gRPC listener: every call of `ottla.v1`, with random fields and callers that disconnect.

    python -m tests.fuzz.grpc_listener.run --count 1000000 [--seed 1] [--first 0]

To replay an input, pass its number as --first, and --count 1. `judge.py` has the checks.
"""

import argparse
import asyncio
import os
import sys
import tempfile
import time
import traceback
from collections.abc import Sequence
from pathlib import Path

import grpc
import grpc.aio

from ottla import Admin
from ottla.cluster.event_loop.garbage import keep_pauses_short
from ottla.cluster.logging.setup import configure
from tests.fuzz.grpc_listener.callers import Caller, Insider, Outsider
from tests.fuzz.grpc_listener.calls import call_of
from tests.fuzz.grpc_listener.judge import HELD_S, Judge
from tests.fuzz.grpc_listener.loop_time import OWN
from tests.fuzz.grpc_listener.members import Members
from tests.fuzz.grpc_listener.node import running
from tests.fuzz.grpc_listener.values import PARTITIONS, STEADY
from tests.fuzz.grpc_listener.witness import Witness

MAX_CONCURRENT_REQUESTS = 32
OVER_A_SOCKET = 50
"""One in this many inputs is sent over a socket."""
LOOK_EVERY_S = 2.0
TELL_EVERY_S = 30.0


class RandomCalls:
    """Make the calls first, first + 1, ... of a seed, several at a time."""

    def __init__(self, seed: int, first: int, count: int, judge: Judge) -> None:
        self._seed = seed
        self._numbers = iter(range(first, first + count))
        self._judge = judge
        self._members = Members()

    async def run(self, services: Sequence[grpc.GenericRpcHandler], address: str) -> None:
        """Make calls until the inputs run out."""
        inside = Insider(services, self._members)
        async with grpc.aio.insecure_channel(address) as channel:
            outside = Outsider(channel)
            async with asyncio.TaskGroup() as tasks:
                for number in range(MAX_CONCURRENT_REQUESTS):
                    tasks.create_task(self._work(inside, outside), name=f"{OWN} {number}")

    async def _work(self, inside: Caller, outside: Caller) -> None:
        for number in self._numbers:
            call = call_of(self._seed, number)
            for request in call.requests:
                self._members.put_into(request)
            caller = outside if number % OVER_A_SOCKET == 0 else inside
            await self._judge.call(caller, call)


async def _fuzz(options: argparse.Namespace, folder: Path, judge: Judge) -> None:
    strangers = RandomCalls(options.seed, options.first, options.count, judge)
    async with running(folder) as listener:
        witness = Witness(listener.address)
        await witness.prepare()
        async with Admin(listener.address) as admin:
            for name, settings in STEADY.items():
                await admin.create_topic(name, partitions=PARTITIONS, configs=settings)
        with judge.loop_time.watching():
            async with asyncio.TaskGroup() as tasks:
                beside = [
                    tasks.create_task(witness.write(), name=f"{OWN} witness"),
                    tasks.create_task(_look(judge, witness), name=f"{OWN} judge"),
                ]
                await strangers.run(listener.services, listener.address)
                for task in beside:
                    task.cancel()
        judge.look_at_loop()
        await witness.check(listener.address)
    # The node must restart with the fuzzed records in its logs.
    async with running(folder) as listener:
        await witness.check(listener.address)


async def _look(judge: Judge, witness: Witness) -> None:
    told_s = time.monotonic()
    while True:
        await asyncio.sleep(LOOK_EVERY_S)
        judge.look_at_loop()
        used = judge.look_at_memory()
        if time.monotonic() - told_s > TELL_EVERY_S:
            told_s = time.monotonic()
            print(f"{judge.calls} calls, {used} MB, {witness.acknowledged} records", flush=True)


def main() -> int:
    """Returns 1 when something was found."""
    options = _options()
    began_s = time.monotonic()
    judge = Judge(options.held_ms / 1000)
    with tempfile.TemporaryDirectory(prefix="ottla-fuzz-") as folder:
        log = Path(folder) / "log"
        with log.open("wb") as file:
            os.dup2(file.fileno(), sys.stderr.fileno())
        configure("info", "text")
        keep_pauses_short()
        try:
            asyncio.run(_fuzz(options, Path(folder) / "data", judge))
        except Exception as error:  # noqa: BLE001 - the node has ended, or its honest client
            judge.wrong("it ended", "".join(traceback.format_exception(error))[-3500:])
        judge.look_at_log(log)
        if options.keep_log:
            Path(options.keep_log).write_bytes(log.read_bytes())
    held_ms = judge.loop_time.longest_s * 1000
    print(
        f"{judge.calls} calls in {time.monotonic() - began_s:.0f} s; the loop was held for {held_ms:.0f} ms at most; "
        f"{len(judge.found)} kinds of findings"
    )
    return int(bool(judge.found))


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    parser.add_argument("--count", type=int, default=1_000_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--held-ms", type=float, default=HELD_S * 1000)
    parser.add_argument("--keep-log", default="")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
