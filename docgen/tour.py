"""Copies functions from the source into the code blocks of docs/design/tour.md."""

import ast
import re
from pathlib import Path
from textwrap import dedent

ROOT = Path(__file__).parents[1]
TARGET = ROOT / "docs/design/tour.md"
EXCERPT = re.compile(r"(?P<head><!-- (?P<name>\w+) from (?P<path>\S+) -->\n\n```python\n).*?```", re.DOTALL)


def tour_page() -> str:
    """Return the page with the current source of each function that a comment names."""
    page = TARGET.read_text("utf-8")
    return EXCERPT.sub(lambda block: f"{block['head']}{_excerpt(block['path'], block['name'])}```", page)


def _excerpt(path: str, name: str) -> str:
    """Return a function without its docstring, because the page explains it."""
    source = (ROOT / path).read_text("utf-8")
    nodes = ast.walk(ast.parse(source))
    found = [node for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name == name]
    if len(found) != 1:
        raise LookupError(f"{path} has {len(found)} functions called {name}, but needs one: update {TARGET.name}")
    function = found[0]
    lines = source.splitlines(keepends=True)[: function.end_lineno]
    if ast.get_docstring(function):
        del lines[function.body[0].lineno - 1 : function.body[0].end_lineno]
    return dedent("".join(lines[function.lineno - 1 :]))
