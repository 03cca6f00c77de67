"""`make site`: builds the documentation site in build/site/html. docs/site.toml has its settings and navigation.

The pages are written to be read in the repository, too, so some link to files outside docs/. The site's source is
therefore a copy of docs/, README.md and all files that they link to, in the layout of the repository.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
SETTINGS = ROOT / "docs" / "site.toml"
BUILD = ROOT / "build" / "site"
RELATIVE_LINK = re.compile(r'(?:\]\(|\bsrc="|\bsrcset=")([^)"#:\s]+)[)"#]')


def copy_sources(root: Path, target: Path) -> None:
    """Copy the pages below `root`, and all that they link to. A linked folder without a README.md gets a listing."""
    pending = [root / "README.md", root / "docs" / "site.css", *root.glob("docs/**/*.md")]
    while pending:
        path = pending.pop()
        copy = target / path.relative_to(root)
        page = copy / "README.md" if path.is_dir() else copy
        # The strict build reports a missing file, with the page that links to it.
        if page.exists() or not path.exists():
            continue
        page.parent.mkdir(parents=True, exist_ok=True)
        source = root / page.relative_to(target)
        page.write_bytes(source.read_bytes() if source.exists() else _listing(path).encode())
        if page.suffix == ".md":
            pending += [(source.parent / link).resolve() for link in RELATIVE_LINK.findall(page.read_text("utf-8"))]


def _listing(folder: Path) -> str:
    names = sorted(path.relative_to(folder).as_posix() for path in folder.rglob("*") if path.is_file())
    return f"# {folder.name}\n\n" + "".join(f"- [{name}]({name})\n" for name in names)


def main() -> int:
    """Build the site from nothing. Returns 1 for a broken link or anchor."""
    shutil.rmtree(BUILD, ignore_errors=True)
    copy_sources(ROOT, BUILD / "source")
    shutil.copy(SETTINGS, BUILD / "zensical.toml")
    return subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=BUILD, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
