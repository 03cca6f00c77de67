"""The pages on handlers do what they say: each page's blocks are one program, and its tests pass."""

import re

import pytest

from tests.support.examples import example, examples
from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")


@pytest.mark.parametrize(("prefix", "tests"), [("handlers/page/", 2), ("integrations/schemas-", 0)])
def test_every_block_of_the_page_runs(pytester: pytest.Pytester, prefix: str, tests: int) -> None:
    pytester.makepyfile(test_page="\n\n".join(examples(prefix)))
    pytester.runpytest_subprocess("-p", "no:cacheprovider").assert_outcomes(passed=tests)


def test_the_code_with_an_inbox_is_from_its_example() -> None:
    source = (ROOT / "examples/python/test_inbox_and_outbox.py").read_text("utf-8")
    assert re.sub(r"\s+", " ", example("integrations/excerpt")) in re.sub(r"\s+", " ", source)
