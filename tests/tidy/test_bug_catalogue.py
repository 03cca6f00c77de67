"""Every bug code in a docstring or a mutant is explained in docs/bugs.md."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from tests.mutants.table import ROOT, load

FOLDERS = ("cluster", "kraft", "ottla", "storage", "wire", "tests")
CODE = re.compile(r"\b(?:[RSIGAL][1-9]\d?|T1)\b")
ROW = re.compile(r"\b[Rr]ows? (\d+)(?:(?:,| and| to) (\d+))?\b")


def explained() -> list[str]:
    """Return the codes in the first column of the tables."""
    text = (ROOT / "docs/bugs.md").read_text(encoding="utf-8")
    return re.findall(r"^\| ([A-Z]?\d+) \|", text, re.MULTILINE)


def codes_in(text: str) -> set[str]:
    """Return the bug codes that a text mentions."""
    rows = {number for found in ROW.findall(text) for number in found if number}
    return rows | set(CODE.findall(text))


def docstrings(path: Path) -> Iterator[str]:
    """Return all docstrings of a module."""
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            yield ast.get_docstring(node) or ""


def test_a_code_is_explained_once() -> None:
    codes = explained()
    assert len(codes) > 50
    assert sorted(set(codes)) == sorted(codes)


def test_every_code_that_somebody_refers_to_is_explained() -> None:
    known = set(explained())
    unknown = {mutant.name: left for mutant in load() if (left := codes_in(str(mutant.row)) - known)}
    for folder in FOLDERS:
        for path in (ROOT / folder).rglob("*.py"):
            for text in docstrings(path):
                if left := codes_in(text) - known:
                    unknown[f"{path.relative_to(ROOT)}: {text[:60]}"] = left
    assert not unknown
