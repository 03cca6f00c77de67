"""Checks that no node ever logs a traceback, an asyncio warning or one line over and over."""

import re
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

# Messages of Python, asyncio and grpc.aio for unhandled errors.
COMPLAINTS = re.compile(
    r"Traceback \(most recent|never retrieved|never awaited|was destroyed but|Exception in callback|"
    r"Exception ignored|Unhandled|this is a bug|ERROR:|WARNING:|Task exception"
)
# Repeats of the same event differ in their times, durations and other numbers.
NUMBERS = re.compile(r"\d+(\.\d+)?")
REPEATED_MAX = 40
# Each restart of a node may add a line or two to every node's log.
STARTED = re.compile(r"listening .*name=GRPC\b")
LINES_A_START = 2
LOUD = re.compile(r"\[(warning|error) *\]")


def assert_quiet(logs: Iterable[Path]) -> None:
    """Raises AssertionError with the lines that an operator should not have to read."""
    found = []
    texts = {path: path.read_text(encoding="utf-8", errors="replace") for path in logs if path.exists()}
    starts = sum(len(STARTED.findall(text)) for text in texts.values())
    for path, text in texts.items():
        lines = text.splitlines()
        for number, line in enumerate(lines):
            if COMPLAINTS.search(line):
                found.append(f"{path.name}:{number + 1}:\n" + "\n".join(lines[number : number + 25]))
        told = Counter(NUMBERS.sub("#", line) for line in lines if LOUD.search(line))
        found += [
            f"{path.name}: {times} times: {line}"
            for line, times in told.most_common(5)
            if times > REPEATED_MAX + LINES_A_START * starts
        ]
    assert not found, "\n\n".join(found[:10])
