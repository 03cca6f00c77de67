"""Checks the constructors and docstrings of classes."""

import ast
import re
from collections.abc import Iterator

from tests.tracked import ROOT, written_python

PRODUCT = ("cluster", "kraft", "ottla", "records", "storage", "wire")
CALLABLES_MAX = 13
"""The number of constructor parameters that are callables. One is a user's handler. The others should become objects,
so this number may only go down.
"""


def _classes() -> Iterator[tuple[str, ast.ClassDef]]:
    for path in written_python():
        name = path.relative_to(ROOT)
        if name.parts[0] in PRODUCT:
            for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
                if isinstance(node, ast.ClassDef):
                    yield f"{name}:{node.lineno} {node.name}", node


def _parameters(made: ast.ClassDef) -> Iterator[ast.arg]:
    for each in made.body:
        if isinstance(each, ast.FunctionDef) and each.name == "__init__":
            yield from each.args.args
            yield from each.args.kwonlyargs


def _fields(made: ast.ClassDef) -> set[str]:
    return {
        each.target.id for each in made.body if isinstance(each, ast.AnnAssign) and isinstance(each.target, ast.Name)
    }


def test_a_class_says_first_what_it_is_for() -> None:
    """A class docstring begins with the purpose, not with a parameter."""
    wrong = []
    for name, made in _classes():
        first = re.match(r"`?([a-z_]\w*)`?(?= |:|,)", ast.get_docstring(made) or "")
        known = _fields(made) | {each.arg for each in _parameters(made)}
        if first is not None and first[1] in known:
            wrong.append(name)
    assert wrong == []


def test_objects_stand_in_place_of_callables() -> None:
    found = [
        f"{name} {each.arg}"
        for name, made in _classes()
        for each in _parameters(made)
        if each.annotation is not None and "Callable" in ast.unparse(each.annotation)
    ]
    assert len(found) == CALLABLES_MAX, f"{len(found)}: lower CALLABLES_MAX, or pass an object instead of a callable"
