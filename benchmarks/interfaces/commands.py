"""The cases of commands. Their time includes the start of the process."""

import subprocess
import sys
import tempfile
from pathlib import Path

from benchmarks.interfaces.trial import Trial


def _run(trial: Trial, *command: str | Path) -> None:
    with trial.timed():
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def _ottla(trial: Trial, *arguments: str | Path) -> None:
    _run(trial, sys.executable, "-m", "ottla", *arguments, "--bootstrap", trial.cluster.bootstrap)


def produce(trial: Trial, *, with_kcat: bool = False) -> None:
    """Send the lines of a file, each with a key."""
    topic = trial.new_topic()
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "lines")
        file.write_bytes(b"".join(b"%b:%b\n" % (key, trial.value) for key in trial.new_keys()))
        if with_kcat:
            _run(trial, "kcat", "-P", "-b", trial.kafka, "-t", topic, "-K:", "-l", file)
        else:
            _ottla(trial, "produce", topic, "-k", ":", "-f", file)


def consume(trial: Trial, *options: str) -> None:
    """Print the records of a topic."""
    _ottla(trial, "consume", trial.filled, "--from-beginning", "-n", str(trial.count), *options)


def consume_with_kcat(trial: Trial) -> None:
    """Do the same as `consume`."""
    _run(trial, "kcat", "-C", "-q", "-b", trial.kafka, "-t", trial.filled, "-c", str(trial.count))
