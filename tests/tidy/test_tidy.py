"""Checks rules for sizes and names."""

import ast
import re
import subprocess
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from tests.support.tracked import ROOT, tracked, written_python

FILE_LINES_MAX = 1000
FUNCTION_LINES_MAX = 70
FORBIDDEN_NAMES = {"utils", "util", "helpers", "misc", "common_utils"}


def _functions(path: Path) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node


def test_no_file_is_too_long() -> None:
    lengths = {path: len(path.read_text(encoding="utf-8").splitlines()) for path in written_python()}
    assert {path: size for path, size in lengths.items() if size > FILE_LINES_MAX} == {}


def test_no_function_is_too_long() -> None:
    too_long = {
        f"{path.relative_to(ROOT)}:{each.lineno} {each.name}": each.end_lineno - each.lineno + 1
        for path in written_python()
        for each in _functions(path)
        if each.end_lineno is not None and each.end_lineno - each.lineno + 1 > FUNCTION_LINES_MAX
    }
    assert too_long == {}


def test_nothing_is_called_utils() -> None:
    names = [path.relative_to(ROOT).with_suffix("") for path in written_python()]
    assert [name for name in names if FORBIDDEN_NAMES & set(name.parts)] == []


def test_every_public_module_says_what_it_is() -> None:
    silent = [
        path.relative_to(ROOT)
        for path in written_python()
        if path.name != "__init__.py" and not ast.get_docstring(ast.parse(path.read_text(encoding="utf-8")))
    ]
    assert silent == []


def test_a_task_outside_a_group_gives_its_reason() -> None:
    """Ruff bans `asyncio.create_task`. It sees neither the loop's method, nor whether an exception is explained."""
    found = [
        f"{path.relative_to(ROOT)}:{number}"
        for path in written_python()
        if path.relative_to(ROOT).parts[0] not in ("tests", "examples")
        for number, (above, line) in enumerate(pairwise(path.read_text(encoding="utf-8").splitlines()), 2)
        if re.search(r"loop(\(\))?\.create_task\(", line)
        or ("asyncio.create_task(" in line and not above.lstrip().startswith("#"))
    ]
    assert found == []


@pytest.mark.parametrize("forbidden", ["/work/", "/root/"])
def test_no_path_of_a_machine_is_committed(forbidden: str) -> None:
    found = [
        path.relative_to(ROOT)
        for path in tracked()
        if path != Path(__file__) and forbidden.encode() in path.read_bytes()
    ]
    assert found == []


def test_every_package_is_imported_by_one_name() -> None:
    """`import storage` works in a checkout, but creates every class twice, and fails with the installed wheel."""
    rooms = {each.name for each in (ROOT / "ottla").iterdir() if each.is_symlink()}
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in tracked()
        if path.suffix == ".py"
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(node, ast.Import | ast.ImportFrom)
        for name in _imported(node)
        if name.partition(".")[0] in rooms
    ]
    assert found == []


def _imported(node: ast.Import | ast.ImportFrom) -> list[str]:
    if isinstance(node, ast.Import):
        return [each.name for each in node.names]
    return [node.module or ""] if node.level == 0 else []


def test_the_image_has_every_package() -> None:
    copied = re.findall(r"^COPY (\w+) \1$", (ROOT / "Dockerfile").read_text(), re.MULTILINE)
    rooms = {each.resolve().name for each in (ROOT / "ottla").iterdir() if each.is_symlink()}
    wanted = {"ottla"} | rooms
    assert set(copied) == wanted
    let_in = (ROOT / ".dockerignore").read_text(encoding="utf-8").splitlines()
    assert {each.strip("!/") for each in let_in if each.startswith("!")} >= wanted


def test_a_clone_on_windows_gets_no_carriage_returns() -> None:
    """They make the shell fail on the first line of the image's health check."""
    command = ["git", "-c", "core.autocrlf=true", "cat-file", "--filters", "HEAD:deploy/docker/ready"]
    assert b"\r" not in subprocess.run(command, cwd=ROOT, capture_output=True, check=True).stdout
