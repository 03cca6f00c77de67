"""The mutants: bugs that are inserted on purpose and that a test must detect (docs/contributing/testing.md)."""

import tomllib
from collections.abc import Sequence
from pathlib import Path

import msgspec

TABLES = Path(__file__).parent


class Mutant(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Replaces `old`, which occurs exactly once in `file`, with `new`. Each of `tests` must then fail.

    source: a code of docs/contributing/bugs.md, a ticket of another project, a KIP, or a section of the Raft paper.
    """

    name: str
    file: str
    old: str
    new: str
    tests: tuple[str, ...]
    source: str = ""

    def applied_to(self, source: str) -> str:
        """Return the source with the bug. Raises ValueError unless the old text occurs exactly once."""
        found = source.count(self.old)
        if found != 1:
            raise ValueError(
                f"mutant {self.name!r}: its old text occurs {found} times in {self.file} instead of once: update it"
            )
        return source.replace(self.old, self.new)


class _Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    mutant: tuple[Mutant, ...]


def load() -> list[Mutant]:
    """Return all mutants, ordered by file and position."""
    found: list[Mutant] = []
    for path in sorted(TABLES.glob("*.toml")):
        table = tomllib.loads(path.read_text(encoding="utf-8"))
        found += msgspec.convert(table, _Table).mutant
    return found


def compatible_groups(mutants: Sequence[Mutant], size: int) -> list[list[Mutant]]:
    """Divide mutants into groups of at most `size`, in which each changes another file."""
    groups: list[list[Mutant]] = []
    for mutant in mutants:
        for group in groups:
            if len(group) < size and all(each.file != mutant.file for each in group):
                group.append(mutant)
                break
        else:
            groups.append([mutant])
    return groups
