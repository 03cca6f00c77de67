"""Checks that files of other projects are those that their tables name."""

import hashlib
import re

import pytest

from tests.support.tracked import ROOT


@pytest.mark.parametrize("name", ["cluster/console/static/vendor", "tests/integration/console/axe"])
def test_each_vendored_file_has_its_hash(name: str) -> None:
    folder = ROOT / name
    listed = re.findall(r"(?m)^\| `(\S+)` \|.*`(\w{64})` \|$", (folder / "README.md").read_text(encoding="utf-8"))
    files = [path for path in folder.iterdir() if path.suffix in {".js", ".css"}]
    assert dict(listed) == {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in files}
