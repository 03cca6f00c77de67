"""Runs programs with the Python of another operating system: an imitation, or CPython for Windows under Wine."""

import os
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE
from typing import NamedTuple

from packaging.requirements import Requirement

from tests.needs import WINDOWS_PYTHON
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT, copy_tracked

EXTRAS = ("reload", "testing")


class Python(NamedTuple):
    """An interpreter that can import Ottla. folder: its working directory."""

    command: Sequence[str]
    environment: Mapping[str, str]
    folder: Path = ROOT

    def with_variables(self, **variables: str) -> Python:
        """Return the interpreter with more environment variables."""
        return self._replace(environment={**self.environment, **variables})

    @contextmanager
    def start(self, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        """Start a program, and kill it at the end. Wine needs pipes for all three streams."""
        command, environment = [*self.command, *arguments], {**os.environ, **self.environment}
        with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, cwd=self.folder, env=environment) as child:
            try:
                yield child
            finally:
                child.kill()

    def run(self, *arguments: str, stdin: bytes = b"") -> bytes:
        """Return the output of a program, which must succeed."""
        with self.start(*arguments) as child:
            output, errors = child.communicate(stdin, LIMIT_S)
        assert child.returncode == 0, (output + errors).decode(errors="replace")
        return output

    def ottla(self, *arguments: str, stdin: bytes = b"") -> bytes:
        """Return the output of a command, which must succeed."""
        return self.run("-m", "ottla", *arguments, stdin=stdin)


def imitation_of(platform: str) -> Python:
    """Return this interpreter without what the platform lacks."""
    imitation = str(Path(__file__).with_name("imitation"))
    return Python([sys.executable], {"PYTHONPATH": imitation, "OTTLA_TEST_PLATFORM": platform})


def install_for_wine(folder: Path) -> Python:
    """Install Ottla from a clone as Git for Windows makes it, with the wheels that pip would choose on Windows."""
    clone, packages = folder / "clone", folder / "packages"
    copy_tracked(clone, symlinks=False)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    extras = [line for extra in EXTRAS for line in project["optional-dependencies"][extra]]
    # pip evaluates markers as on Linux. On Windows, typer and pytest need colorama.
    names = ["colorama"] + [
        requirement.name
        for requirement in map(Requirement, project["dependencies"] + extras)
        if not requirement.marker or requirement.marker.evaluate({"sys_platform": "win32"})
    ]
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", str(packages)]
    version = (ROOT / ".python-version").read_text("ascii").strip()
    install += ["--platform", "win_amd64", "--python-version", version, "--only-binary", ":all:"]
    subprocess.run([*install, "--constraint", ROOT / "constraints.txt", *names], check=True)
    subprocess.run([*install, "--no-deps", clone], check=True)
    # Without its variable, watchfiles calls `platform.uname`, which crashes Wine 8.
    variables = {"PYTHONPATH": f"Z:{packages}", "PYTHONDONTWRITEBYTECODE": "", "WATCHFILES_FORCE_POLLING": "false"}
    variables |= {"WINEPREFIX": str(WINDOWS_PYTHON.parent.with_name("wine")), "WINEDEBUG": "-all"}
    return Python(["wine", str(WINDOWS_PYTHON)], variables)
