"""The page on testing an app does what it says, and so do the tests and scripts of examples/python."""

import re

import pytest

from tests.support.examples import examples
from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")

FILES = {path.stem: path.read_text("utf-8") for path in sorted(ROOT.glob("examples/python/*.py"))}
TESTS = {name: text for name, text in FILES.items() if name.startswith("test_")}
# The first programs need a cluster, which tests/integration/test_first_programs.py gives them.
SCRIPTS = [name for name in FILES if not name.startswith(("test_", "first_program"))]


def test_the_tests_of_the_page_and_the_examples_pass(pytester: pytest.Pytester) -> None:
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function\n")
    tests = TESTS | {f"test_page_{number}": block for number, block in enumerate(examples("testing/page/"))}
    count = len(re.findall(r"def test_", "".join(tests.values())))
    assert count >= 16
    pytester.makepyfile(**tests)
    pytester.runpytest_subprocess("-p", "no:cacheprovider").assert_outcomes(passed=count)


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_runs(pytester: pytest.Pytester, name: str) -> None:
    done = pytester.runpython(pytester.makepyfile(script=FILES[name]))
    assert done.ret == 0, done.stderr.str()
