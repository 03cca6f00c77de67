"""docs/handlers.md does what it says: its blocks are one program, and the tests among them pass."""

import re

import pytest

from tests.mutants.table import ROOT

pytestmark = pytest.mark.extended

BLOCKS = re.findall(r"```python\n(.*?)```", (ROOT / "docs/handlers.md").read_text(encoding="utf-8"), re.DOTALL)


def test_every_block_of_the_page_runs(pytester: pytest.Pytester) -> None:
    page = "\n\n".join(BLOCKS)
    tests = len(re.findall(r"^def test_", page, re.MULTILINE))
    assert tests >= 4
    pytester.makepyfile(test_page=page)
    pytester.runpytest_subprocess("-p", "no:cacheprovider").assert_outcomes(passed=tests)
