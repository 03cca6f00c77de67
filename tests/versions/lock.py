"""`make lock`: writes the newest versions of all that `make setup` and the image install into constraints.txt."""

import json
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
TARGET = ROOT / "constraints.txt"
HEAD = """\
# The versions that the tests have passed with. `make lock` writes this file; `make setup` and the image install these.
"""
# The installers are locked, too.
TOOLS = ("pip", "setuptools")
GROUPS = ("coverage", "dev", "fuzz", "site")


def main() -> None:
    """Ask pip what it would install today into an empty environment."""
    groups = [word for group in GROUPS for word in ("--group", group)]
    asked = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    asked += ["--dry-run", "--ignore-installed", "--report", "-", str(ROOT), *groups, *TOOLS]
    done = subprocess.run(asked, cwd=ROOT, stdout=subprocess.PIPE, check=True)
    found = {
        normal(each["metadata"]["name"]): each["metadata"]["version"] for each in json.loads(done.stdout)["install"]
    }
    del found["ottla"]
    lines = [f"{name}=={version}\n" for name, version in sorted(found.items())]
    TARGET.write_text(HEAD + "".join(lines), encoding="utf-8")
    print(f"{TARGET.name}: {len(lines)} packages; run the tests before you commit it")


def normal(name: str) -> str:
    """A project's name as PEP 503 compares it."""
    return re.sub(r"[-_.]+", "-", name).lower()


if __name__ == "__main__":
    main()
