"""Runs the commands of a documentation page."""

import re
import time
from collections.abc import Callable

from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT


def blocks(page: str, heading: str, language: str) -> list[str]:
    section = (ROOT / page).read_text(encoding="utf-8").partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    found = [code for fence, code in re.findall(r"```(\w*)\n(.*?)```", section, re.DOTALL) if fence == language]
    assert found, f"{page} has no {language} in {heading}"
    return found


def until(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.1)
