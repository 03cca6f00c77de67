"""There are no circular imports."""

import ast
from collections.abc import Iterator

from tests.support.tracked import ROOT, written_python

PRODUCT = ("cluster", "kraft", "ottla", "storage")


def _modules() -> dict[str, ast.Module]:
    """Return all modules by their import names."""
    found = {}
    for path in written_python():
        name = path.relative_to(ROOT).with_suffix("")
        if name.parts[0] in PRODUCT:
            parts = [part for part in name.parts if part not in ("ottla", "__init__")]
            found[".".join(["ottla", *parts])] = ast.parse(path.read_text(encoding="utf-8"))
    return found


def _imported(module: ast.Module) -> Iterator[str]:
    """Return all imports, including those for type checkers and inside functions."""
    for node in ast.walk(module):
        if isinstance(node, ast.Import):
            yield from (each.name for each in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            yield node.module
            yield from (f"{node.module}.{each.name}" for each in node.names)


def _reached(start: str, imports: dict[str, set[str]]) -> set[str]:
    """Return all modules that a module imports directly or indirectly."""
    found: set[str] = set()
    waiting = [start]
    while waiting:
        unseen = imports[waiting.pop()] - found
        found |= unseen
        waiting += unseen
    return found


def test_no_module_imports_itself_by_way_of_others() -> None:
    modules = _modules()
    packages = {name.rpartition(".")[0] for name in modules}
    imports = {name: modules.keys() & set(_imported(module)) - packages for name, module in modules.items()}
    reached = {name: _reached(name, imports) for name in modules}
    circles = {
        tuple(sorted(each for each in reached[name] if name in reached[each]))
        for name in modules
        if name in reached[name]
    }
    assert circles == set(), "circular imports: reverse one of them"


def _package_pairs() -> set[tuple[str, str]]:
    """Return the pairs of packages that import each other directly, each in alphabetical order."""
    modules = _modules()
    packages = {name.rpartition(".")[0] for name in modules}
    package_of = {name: name if name in packages else name.rpartition(".")[0] for name in modules}
    imports = {
        (package_of[name], package_of[imported])
        for name, module in modules.items()
        for imported in modules.keys() & set(_imported(module))
    }
    return {(first, second) for first, second in imports if first < second and (second, first) in imports}


def test_no_two_separate_packages_import_each_other() -> None:
    assert {(first, second) for first, second in _package_pairs() if not second.startswith(f"{first}.")} == set()
