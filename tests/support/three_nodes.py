"""Three real nodes, and the command line for them."""

import asyncio
import random
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.integration.node_logs import assert_quiet
from tests.support.timeouts import LIMIT_S


def ottla(cluster: LocalCluster, *words: str) -> str:
    """Return a command's output."""
    command = [sys.executable, "-m", "ottla", *words, "--bootstrap", cluster.bootstrap]
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=LIMIT_S).stdout


@contextmanager
def three_nodes(folder: Path, **options: Any) -> Iterator[LocalCluster]:
    """Run three nodes, and check afterwards that their logs are clean. `options` are those of `LocalCluster.init`."""
    made = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()), **options)
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()
        assert_quiet(each.log for each in made.nodes)
