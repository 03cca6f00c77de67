"""The cases of commands. The time of a writing one includes its start, as nothing shows when that has ended."""

import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks.interfaces.trial import LIBRDKAFKA_QUEUE, Trial

PIPE_BYTES = 1 << 16


def _ottla(trial: Trial, *arguments: str | Path) -> list[str | Path]:
    return [sys.executable, "-m", "ottla", *arguments, "--bootstrap", trial.cluster.bootstrap]


def _time_output(trial: Trial, command: Sequence[str | Path]) -> None:
    """Measure from the first to the last line, as with the records of a library."""
    with subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdout is not None
        process.stdout.read(1)
        left = trial.count
        with trial.timed():
            while left and (output := process.stdout.read(PIPE_BYTES)):
                left -= output.count(b"\n")
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)


def produce(trial: Trial, *, with_kcat: bool = False) -> None:
    """Send the lines of a file, each with a key."""
    topic = trial.new_topic()
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "lines")
        file.write_bytes(b"".join(b"%b:%b\n" % (key, trial.value) for key in trial.new_keys()))
        kcat = ["kcat", "-P", "-b", trial.kafka, "-t", topic, "-K:", "-l", str(file)]
        with trial.timed():
            subprocess.run(kcat if with_kcat else _ottla(trial, "produce", topic, "-k", ":", "-f", file), check=True)


def get(trial: Trial) -> None:
    """Print the value of one key, whose partition has its index. The time includes the start."""
    command = _ottla(trial, "get", trial.filled, trial.new_keys()[0].decode())
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
    with trial.timed():
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def consume(trial: Trial, *options: str) -> None:
    """Print the records of a topic."""
    _time_output(trial, _ottla(trial, "consume", trial.filled, "--from-beginning", "-n", str(trial.count), *options))


def consume_with_kcat(trial: Trial) -> None:
    """Do the same as `consume`."""
    # kcat writes its last lines when it ends, which waits for its last fetch.
    kcat = ["kcat", "-C", "-q", "-X", "=".join(LIBRDKAFKA_QUEUE), "-X", "fetch.wait.max.ms=10"]
    _time_output(trial, [*kcat, "-b", trial.kafka, "-t", trial.filled, "-c", str(trial.count)])
