"""`make wheels`: checks that the pinned versions install without a compiler on every supported platform."""

import os
import re
import sys
from collections.abc import Iterator
from itertools import product

from tests.versions.lock import PYTHONS, ROOT, TARGET, requirements, resolve

LINUX = ("x86_64-manylinux_2_28", "aarch64-manylinux_2_28")
MACOS = ("x86_64-apple-darwin", "aarch64-apple-darwin")
WINDOWS = ("x86_64-pc-windows-msvc",)
OLDEST_MACOS = "15.0"


def installations() -> Iterator[tuple[str, list[str], str, str]]:
    """Yield the name, the requirements, the platform and the Python of each supported installation."""
    for platform, python in product(LINUX + MACOS + WINDOWS, PYTHONS):
        yield "a node and the SDK", requirements(), platform, python
    for platform, python in product(LINUX + MACOS, (PYTHONS[0], PYTHONS[-1])):
        yield "make test", requirements(groups=["dev"]), platform, python
    dockerfile = (ROOT / "Dockerfile").read_text(encoding="utf-8")
    (python,) = re.findall(r"PYTHON_IMAGE=python:([\d.]+)", dockerfile)
    for platform in LINUX:
        yield "the image", requirements(re.findall(r'extras\["(.+?)"\]', dockerfile)), platform, python


def main() -> int:
    """Print each installation that lacks a wheel, and return the exit code."""
    os.environ["MACOSX_DEPLOYMENT_TARGET"] = OLDEST_MACOS
    options = ["--constraint", str(TARGET), "--only-binary=:all:"]
    checked, failures = list(installations()), 0
    for name, lines, platform, python in checked:
        try:
            resolve(lines, *options, "--python-platform", platform, "--python-version", python)
        except ValueError as error:
            print(f"{name}, on {platform} with Python {python}:\n{error}")
            failures += 1
    print(f"{len(checked) - failures} of {len(checked)} installations need no compiler")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
