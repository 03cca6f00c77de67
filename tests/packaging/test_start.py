"""A node must not import modules before it needs them, because every import delays its start."""

import subprocess
import sys

import pytest

from tests.support.timeouts import LIMIT_S

NODE = "ottla.cluster.node.node"
SDK = "ottla.sync"
SIMULATOR = {
    "ottla.simulator.loop",
    "ottla.simulator.network",
    "ottla.simulator.channels",
    "ottla.simulator.cluster",
    "ottla.simulator.services",
}
EVERY_NAME = "import sys, ottla; [getattr(ottla, name) for name in dir(ottla)]; print(*sys.modules)"
HEAVY = {
    "h11": "only nodes with an HTTP listener need it",
    "ottla.storage.real_disk": "embedded nodes may have their disk in memory",
    "tomllib": "not every node has a file of settings",
    "typer": "the command line is not for programs",
}


def modules_after(program: str) -> set[str]:
    """Run a program that prints its loaded modules in a new process; return them."""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=LIMIT_S, check=True)
    return set(done.stdout.split())


@pytest.mark.level("ci")
@pytest.mark.parametrize("module", [NODE, SDK])
def test_heavy_modules_wait_until_they_are_needed(module: str) -> None:
    loaded = modules_after(f"import sys, {module}; print(*sys.modules)")
    assert module in loaded
    assert {name: why for name, why in HEAVY.items() if name in loaded} == {}


@pytest.mark.level("ci")
@pytest.mark.parametrize("program", [EVERY_NAME, f"import sys, {NODE}; print(*sys.modules)"])
def test_only_simulations_load_the_simulator(program: str) -> None:
    """All public names are looked up, `Embedded` too, which takes its faults from the same package."""
    loaded = modules_after(program)
    assert "ottla" in loaded
    assert loaded & SIMULATOR == set()


def test_the_simulator_has_the_modules_that_others_must_not_load() -> None:
    loaded = modules_after("import sys, ottla.simulator.channels, ottla.simulator.loop; print(*sys.modules)")
    assert loaded >= SIMULATOR
