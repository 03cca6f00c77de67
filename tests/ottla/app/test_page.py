"""The guides on handlers do what they say: each page's blocks are one program, and its tests pass."""

import re
from pathlib import Path

import pytest

from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")

PAGES = [
    ROOT / "docs/guides/handlers.md",
    *sorted(page for page in ROOT.glob("docs/guides/handlers/*.md") if page.stem != "django"),
]
"""The blocks of django.md are the files of a project, which tests/ottla/django runs."""
TEST = re.compile(r"^def test_", re.MULTILINE)


def _program(page: Path) -> str:
    return "\n\n".join(re.findall(r"```python\n(.*?)```", page.read_text(encoding="utf-8"), re.DOTALL))


def test_the_tests_of_the_pages_are_found() -> None:
    assert sum(len(TEST.findall(_program(page))) for page in PAGES) >= 5


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_every_block_of_the_page_runs(pytester: pytest.Pytester, page: Path) -> None:
    program = _program(page)
    assert program
    pytester.makepyfile(test_page=program)
    pytester.runpytest_subprocess("-p", "no:cacheprovider").assert_outcomes(passed=len(TEST.findall(program)))
