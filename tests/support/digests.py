"""Checks that two versions behave alike: run

`python -m tests.support.digests [COUNT]` in both, and compare.

Each line is the digest of COUNT simulated histories: of all quorum messages, of the outcomes of groups, or of all
network traffic between whole brokers. A change that only moves code or renames a class changes no digest.
"""

import hashlib
import random
import sys
from collections.abc import Callable

import msgspec
import structlog

from ottla.simulator.loop import simulate
from tests.kraft.raft.schedules import random_acts
from tests.kraft.raft.simulation import Simulation
from tests.simulation.chaos import random_faults, run_scenario
from tests.support.classic_group_simulation import simulate as groups

COUNT = 100
ENCODER = msgspec.msgpack.Encoder(order="deterministic")
"""Encodes only the values of a message's fields, so renaming a class changes no digest."""


def quorum(seed: int) -> bytes:
    """Return all messages of a simulation with five voters and a spare."""
    simulation = Simulation(seed, voters=5, spares=1, trace=True)
    simulation.play(random_acts(random.Random(seed), 300, 6))
    simulation.converge()
    return ENCODER.encode(simulation.sent)


def group(seed: int) -> bytes:
    """Return the event counts of a group simulation."""
    return ENCODER.encode(groups(seed, breaks=bool(seed % 2)))


def brokers(seed: int) -> bytes:
    """Return the verdict and the trace of whole brokers under random faults."""
    return ENCODER.encode(simulate(run_scenario(random_faults(seed, 5))))


HISTORIES: tuple[Callable[[int], bytes], ...] = (quorum, group, brokers)


def digest(history: Callable[[int], bytes], count: int) -> str:
    """Return the digest of the histories with the seeds below `count`."""
    found = hashlib.sha256()
    for seed in range(count):
        found.update(history(seed))
    return found.hexdigest()


if __name__ == "__main__":
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))
    wanted = int(sys.argv[1]) if len(sys.argv) > 1 else COUNT
    for each in HISTORIES:
        print(f"{each.__name__}: {digest(each, wanted)}", flush=True)
