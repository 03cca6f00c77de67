"""`make lock [ONLY=PACKAGES]`: writes the newest versions of all dependencies into constraints.txt."""

import subprocess
import sys
import tempfile
import tomllib
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from packaging.requirements import Requirement

ROOT = Path(__file__).parents[2]
TARGET = ROOT / "constraints.txt"
SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
PYTHONS = [line.split()[-1] for line in SETTINGS["project"]["classifiers"] if "Python :: 3." in line]
"""The tested versions of Python, from the oldest to the newest."""
HEAD = """\
# The versions that the tests have passed with. `make lock` writes this file; `make setup` and the image install these.
"""
INSTALLERS = ("pip", "setuptools")


def requirements(extras: Iterable[str] = (), groups: Iterable[str] = ()) -> list[str]:
    """Return Ottla's dependencies, with those of some extras and dependency groups."""
    project = SETTINGS["project"]
    return [
        *project["dependencies"],
        *(line for extra in extras for line in project["optional-dependencies"][extra]),
        *(line for group in groups for line in SETTINGS["dependency-groups"][group]),
    ]


def resolve(lines: Iterable[str], *options: str) -> list[Requirement]:
    """Return the versions that satisfy the requirements. Raises ValueError with the reason if there are none.

    This uses uv, because pip evaluates markers only for the machine on which it runs.
    """
    command = [sys.executable, "-m", "uv", "pip", "compile", "-", "--system-certs", "--no-header", "--no-annotate"]
    command += ["--python", sys.executable]
    done = subprocess.run([*command, *options], input="\n".join(lines), capture_output=True, text=True, check=False)
    if done.returncode:
        raise ValueError(done.stderr)
    return [Requirement(line) for line in done.stdout.splitlines()]


def main(packages: list[str]) -> None:
    """Upgrade the given packages, or all of them."""
    everything = requirements(SETTINGS["project"]["optional-dependencies"], SETTINGS["dependency-groups"])
    options = ["--universal", "--python-version", PYTHONS[0], "--fork-strategy", "fewest"]
    with tempfile.TemporaryDirectory() as folder:
        # uv keeps the versions that it finds in its output file.
        previous = Path(folder, TARGET.name)
        previous.write_bytes(TARGET.read_bytes())
        upgrades = [f"--upgrade-package={package}" for package in packages] or ["--upgrade"]
        pins = resolve([*everything, *INSTALLERS], *options, *upgrades, "--output-file", str(previous))
    # A constraint installs nothing, so it needs its marker only if other platforms get another version.
    versions = Counter(pin.name for pin in pins)
    lines = [f"{pin}\n" if versions[pin.name] > 1 else f"{pin.name}{pin.specifier}\n" for pin in pins]
    TARGET.write_text(HEAD + "".join(lines), encoding="utf-8")
    print(f"{TARGET.name}: {len(versions)} packages; run `make wheels` and the tests before you commit it")


if __name__ == "__main__":
    main(sys.argv[1:])
