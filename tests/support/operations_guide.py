"""Runs the commands of the pages on operations."""

import re
from collections.abc import Mapping

from tests.ottla.cli.conftest import Ottla, Ran
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

# The other pages on operations, and the part of topics.md about topic files, have tests of their own.
PAGES = [
    *(f"operations/{name}" for name in ("compose", "monitoring", "runbook", "topics", "upgrades")),
    *(f"reference/{name}" for name in ("limits", "metrics")),
]
TEXT = "\n".join((ROOT / f"docs/{page}.md").read_text("utf-8").partition("\n## Topic files")[0] for page in PAGES)
BLOCK = re.compile(r"^```\w*\n(.*?)^```\n", re.DOTALL | re.MULTILINE)


def documented(text: str = TEXT) -> list[str]:
    """Return all `ottla` commands in the code blocks and in the prose, where a command may be incomplete."""
    lines = [line.removeprefix("$ ").split("  #")[0] for line in "".join(BLOCK.findall(text)).splitlines()]
    commands = [part.strip() for line in lines for part in line.split(" && ")]
    commands += re.findall(r"`(ottla [^`]+)`", BLOCK.sub("", text))
    return [" ".join(each.split()[1:]) for each in commands if each.startswith("ottla ")]


class Operator:
    """Runs the documented commands. `more`: extra arguments. `instead`: replacements for words of the command."""

    def __init__(self, ottla: Ottla) -> None:
        self._ottla = ottla
        self.done: list[str] = []

    def __call__(self, line: str, more: str = "", stdin: str = "", **instead: str) -> str:
        return self._run(0, line, more, instead, stdin)

    def finds(self, line: str) -> str:
        """Run a command that must exit with code 1."""
        return self._run(1, line, "", {})

    def _run(self, code: int, line: str, more: str, instead: Mapping[str, str], stdin: str = "") -> str:
        self.done.append(line)
        for word, meant in instead.items():
            line = re.sub(rf"(?<= ){re.escape(word)}\b", meant, line)
        ran: Ran = self._ottla(f"{line} {more}", stdin=stdin)
        assert ran.code == code, f"{line}: {ran.err}"
        return ran.out + ran.err

    def waits(self) -> None:
        """Wait until the cluster is healthy."""
        self("cluster check --wait 30s", **{"30s": f"{LIMIT_S}s"})
