"""Generates the reference of a .proto file from its comments (part of `make docs`)."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

PROTO = Path(__file__).parents[1] / "proto" / "ottla" / "v1" / "messaging.proto"
TARGET = Path(__file__).parents[1] / "docs/reference/messaging.md"

HEAD = """\
# MessagingService reference

`make docs` generates this page from [`messaging.proto`](../../proto/ottla/v1/messaging.proto). Do not edit it; a test
compares it with the file. The [manual](../grpc/connect.md) explains how to use the calls, with example programs.
`Record` and `Header` are in [`log.proto`](../../proto/ottla/v1/log.proto).

"""

BEGIN = re.compile(r"(service|message|enum) (\w+) \{")
CALL = re.compile(r"rpc (\w+)\((.+)\) returns \((.+)\);")
MAP = re.compile(r"map<(\w+), (\w+)> (\w+) = \d+;")
FIELD = re.compile(r"((?:repeated |optional )?[\w.]+) (\w+) = \d+(?: \[.+\])?;")
VALUE = re.compile(r"(\w+) = \d+;")


class Thing(NamedTuple):
    """A service, message or enum. rows: the rows of its table."""

    kind: str
    name: str
    comment: str
    rows: list[Sequence[str]]


def things(text: str) -> Iterator[Thing]:
    """Yield the definitions of a file in order. Raises AssertionError for anything nested or unknown."""
    comment: list[str] = []
    found: Thing | None = None
    for line in map(str.strip, text.splitlines()):
        if line.startswith("//"):
            comment.append(line.removeprefix("//").strip())
            continue
        # An empty comment line separates paragraphs, which only the comment of a whole definition can have.
        told, comment = " ".join(each or "\n\n" for each in comment).replace(" \n\n ", "\n\n"), []
        if begins := BEGIN.fullmatch(line):
            assert found is None, line
            found = Thing(begins[1], begins[2], told, [])
        elif line == "}" and found is not None:
            yield found
            found = None
        elif found is not None and line:
            found.rows.append((*_row(line), told))


def _row(line: str) -> Sequence[str]:
    if call := CALL.fullmatch(line):
        return f"`{call[1]}`", f"{_link(call[2])} → {_link(call[3])}"
    if entries := MAP.fullmatch(line):
        return f"`{entries[3]}`", f"map from {entries[1]} to {entries[2]}"
    if field := FIELD.fullmatch(line):
        return f"`{field[2]}`", _link(field[1])
    value = VALUE.fullmatch(line)
    assert value is not None, line
    return f"`{value[1]}`", ""


def _link(kind: str) -> str:
    """Link a type to its section if the file defines it."""
    before, _, name = kind.rpartition(" ")
    is_here = re.search(rf"^(message|enum) {name} ", PROTO.read_text("utf-8"), re.MULTILINE)
    return f"{before} {f'[{name}](#{name.lower()})' if is_here else name}".strip()
