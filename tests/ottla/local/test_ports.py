"""Ports for local clusters."""

import random
import subprocess
import sys

from ottla.local.ports import free_base_port

ASK = "import random; from ottla.local.ports import free_base_port; print(free_base_port(3, random.Random(7)))"


def test_allocated_ports_are_not_allocated_again() -> None:
    """Two clusters that started in the same second took each other's ports."""
    ours = free_base_port(3, random.Random(7))
    assert free_base_port(3, random.Random(7)) != ours
    asked = subprocess.run([sys.executable, "-c", ASK], capture_output=True, text=True, check=True)
    assert int(asked.stdout) != ours
