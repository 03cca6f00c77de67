"""Third-party output in the node's log."""

import json
import subprocess
import sys
from pathlib import Path

from ottla.cluster.logging.rate_limited_logger import LINES_MAX
from ottla.cluster.logging.setup import LIBRARY_TEXT_MAX
from tests.support.timeouts import LIMIT_S

SHARED = """
import logging
from ottla.cluster.logging.setup import configure
configure("info", "json")
logging.getLogger("ottla").warning("%s: not there", "orders-0")
"""


def test_code_shared_with_apps_logs_in_the_node_format() -> None:
    said = subprocess.run(
        [sys.executable, "-c", SHARED], capture_output=True, text=True, timeout=LIMIT_S, check=True
    ).stderr
    (line,) = map(json.loads, said.splitlines())
    assert (line["level"], line["event"]) == ("warning", "orders-0: not there")


OTHERS = """
import asyncio
import warnings
from ottla.cluster.logging.setup import configure
configure("info", "json")

async def main() -> None:
    failed = asyncio.get_running_loop().create_future()
    failed.set_exception(OSError("node2 has no address"))

asyncio.run(main())
warnings.warn("this is old", DeprecationWarning)
"""


def test_asyncio_and_python_warnings_are_logged_as_json() -> None:
    """An unawaited future once caused 18 of the 37 lines of a JSON log to be plain text."""
    said = subprocess.run(
        [sys.executable, "-W", "always", "-c", OTHERS], capture_output=True, text=True, timeout=LIMIT_S, check=True
    ).stderr
    future, old = map(json.loads, said.splitlines())
    assert future["event"] == "Future exception was never retrieved"
    assert future["logger"] == "asyncio"
    assert "node2 has no address" in future["exception"]
    assert "this is old" in old["event"]


def test_a_fatal_node_error_is_logged_as_json(tmp_path: Path) -> None:
    folder = tmp_path / "file"
    folder.touch()
    settings = ("log.format=json", f"log.dir={folder}/data", "listeners=PEER://127.0.0.1:0")
    done = subprocess.run(
        [sys.executable, "-m", "ottla", "server", *(f"--set={each}" for each in settings)],
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    assert done.returncode == 1
    *_, last = map(json.loads, done.stderr.splitlines())
    assert last["event"] == "node exits"
    assert "log.dir" in last["reason"]


FLOOD = """
import logging
from ottla.cluster.logging.setup import configure
configure("info", "json")
for number in range(1000):
    logging.getLogger("library").error("%s\\n%s", "x" * 10**4, "y" * 10**4, exc_info=ValueError("z" * 10**4))
logging.getLogger("other").error("another library")
later = logging.makeLogRecord({"name": "library", "levelno": logging.ERROR, "msg": "an hour later"})
later.created += 3600
logging.getLogger("library").handle(later)
"""


def test_no_library_can_flood_the_log() -> None:
    said = subprocess.run(
        [sys.executable, "-c", FLOOD], capture_output=True, text=True, timeout=LIMIT_S, check=True
    ).stderr
    *flood, other, later = map(json.loads, said.splitlines())
    assert len(flood) == LINES_MAX
    assert max(map(len, said.splitlines())) < 4 * LIBRARY_TEXT_MAX
    assert (other["event"], later["event"], later["dropped_lines"]) == ("another library", "an hour later", 990)
