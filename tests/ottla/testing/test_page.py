"""The pages on testing an app do what they say: every block is a test file, or a script."""

import re

import pytest

from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")

PAGES = [ROOT / "docs/guides/testing-your-app.md", ROOT / "docs/reference/testing.md"]
BLOCKS = [block for page in PAGES for block in re.findall(r"```python\n(.*?)```", page.read_text("utf-8"), re.DOTALL)]


def test_every_block_of_the_page_runs(pytester: pytest.Pytester) -> None:
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function\n")
    tests = {f"test_{number}": block for number, block in enumerate(BLOCKS) if re.search(r"def test_|TestCase", block)}
    scripts = [block for block in BLOCKS if block not in tests.values()]
    assert len(tests) >= 8
    assert scripts
    pytester.makepyfile(**tests)
    pytester.runpytest_subprocess("-p", "no:cacheprovider").assert_outcomes(passed=len(tests))
    for script in scripts:
        done = pytester.runpython(pytester.makepyfile(script=script))
        assert done.ret == 0, done.stderr.str()
