"""After a rollback, an app of the previous release continues with the retry log of this version."""

import pickle
import subprocess
import sys
from pathlib import Path

import pytest

from ottla.retries.core.policy import Failure, Retry
from tests.ottla.retries.partitions import Process
from tests.support.releases import Program, old

__all__ = ["old"]

pytestmark = pytest.mark.level("nightly")

READER = """
import pickle, sys
from ottla.retries.core.retry_log_records import read
from ottla.retries.core.retry_log_state import RetryLogState
state = RetryLogState()
for offset, (key, headers) in enumerate(pickle.load(sys.stdin.buffer)):
    state.read(offset, key, read(headers))
print([(record.key, record.tries.calls, record.tries.counted) for record in state.waiting()])
"""


def test_the_previous_release_counts_the_same_attempts(old: Program, tmp_path: Path) -> None:
    failures = {b"bad": Failure(), b"large": Failure(store_outage=True)}
    process = Process(Retry(3, "1m"), [list(failures)], lambda key, _: failures.get(key))
    process.run(570_000)
    process.arrive(0, b"good")
    process.run(630_000)
    log = pickle.dumps([(key, mark.headers()) for key, mark in process.partitions[0].log])
    output = subprocess.check_output([sys.executable, "-c", READER], input=log, env=old, cwd=tmp_path)
    assert output.decode().strip() == "[(b'bad', 11, 1), (b'large', 11, 0)]"
