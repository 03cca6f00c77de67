"""Limits the names and phrases that make the code hard to read. Each limit may only go down."""

import ast
import re
import tokenize
from collections import Counter, defaultdict
from collections.abc import Iterator
from io import StringIO
from pathlib import Path

from tests.tracked import ROOT, tracked, written_python

PRODUCT = ("cluster", "kraft", "ottla", "records", "storage", "wire")
SAME_NAMES_MAX = 3
"""Class names that are defined twice: Admin, Consumer and Producer, which `ottla.sync` has as blocking clients."""
SAME_METHODS_MAX = {"read": 47, "send": 40, "close": 36, "open": 30, "end": 27, "stop": 27, "add": 26, "start": 26}
"""The most frequent names of public methods, and how many classes may define each. A search for them finds too much."""
OTHER_METHODS_MAX = 25
"""The limit for every other name."""
BARE_WHO_MAX = 0
"""Sentences that begin with "Who" and are not questions, such as "Who has lost it hears of it here"."""
BARE_WHAT_MAX = 0
"""Sentences that begin with "What is", "What has" or "What was" and are not questions."""
MARKDOWN_WHO_OR_WHAT_MAX = 0
"""Sentences of both kinds in Markdown files."""
SEE_MAX = 0
"""Docstrings that only refer to another one."""

WHO = r"(Who|Whoever|Whose)\b"
WHAT = r"What (is|has|was)\b"


def _sources() -> Iterator[tuple[Path, str]]:
    for path in written_python():
        yield path, path.read_text(encoding="utf-8")


def _prose() -> Iterator[tuple[Path, str]]:
    """Return each comment and docstring as one line."""
    for path, source in _sources():
        for token in tokenize.generate_tokens(StringIO(source).readline):
            is_docstring = token.type == tokenize.STRING and token.string.startswith('"""')
            if token.type == tokenize.COMMENT or is_docstring:
                yield path, " ".join(token.string.strip('"# \n').split())


def _markdown() -> Iterator[tuple[Path, str]]:
    """Return each paragraph, heading, list item and table cell as one line, without blocks of code."""
    for path in tracked():
        if path.suffix == ".md":
            text = re.sub(r"(?s)```.*?```", "\n\n", path.read_text(encoding="utf-8")).replace("**", "")
            for part in re.split(r"(?m)\n\n|\||^ *(?:[-*>]|#+|\d+\.) ", text):
                yield path, " ".join(part.split())


def _statements(opening: str, texts: Iterator[tuple[Path, str]]) -> list[str]:
    """Return the sentences that begin with a pattern and are not questions."""
    return [
        f"{path.relative_to(ROOT)}: {sentence}"
        for path, text in texts
        for sentence in re.split(r"(?<=[.:!?])\s+", text)
        if re.match(opening, sentence) and not sentence.endswith("?")
    ]


def _product_classes() -> Iterator[tuple[Path, ast.ClassDef]]:
    for path, source in _sources():
        if path.relative_to(ROOT).parts[0] in PRODUCT:
            yield from ((path, node) for node in ast.walk(ast.parse(source)) if isinstance(node, ast.ClassDef))


def test_method_names_are_searchable() -> None:
    counts = Counter(
        node.name
        for _, owner in _product_classes()
        for node in owner.body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and not node.name.startswith("_")
    )
    too_many = {name: count for name, count in counts.items() if count > SAME_METHODS_MAX.get(name, OTHER_METHODS_MAX)}
    assert too_many == {}, "say what the method does to what, as in `close_log`"


def test_a_class_name_has_one_meaning() -> None:
    places = defaultdict(list)
    for path, node in _product_classes():
        places[node.name].append(str(path.relative_to(ROOT)))
    same = {name: found for name, found in places.items() if len(found) > 1}
    assert len(same) == SAME_NAMES_MAX, same


def test_no_sentence_begins_with_a_bare_who() -> None:
    found = _statements(WHO, _prose())
    assert len(found) <= BARE_WHO_MAX, found[:20]


def test_few_sentences_begin_with_a_bare_what() -> None:
    found = _statements(WHAT, _prose())
    assert len(found) <= BARE_WHAT_MAX, found[:20]


def test_few_sentences_in_markdown_begin_with_a_bare_who_or_what() -> None:
    found = _statements(f"{WHO}|{WHAT}", _markdown())
    assert len(found) <= MARKDOWN_WHO_OR_WHAT_MAX, found[:20]


def test_docstrings_say_something_themselves() -> None:
    found = [f"{path.relative_to(ROOT)}: {text}" for path, text in _prose() if re.fullmatch(r"See [\w.`]+\.", text)]
    assert len(found) <= SEE_MAX, found[:20]


def test_no_test_name_begins_with_who_or_what() -> None:
    found = [
        f"{path.relative_to(ROOT)}: {name}"
        for path, source in _sources()
        for name in re.findall(r"\bdef (test_(?:who|whoever|what)_\w+)", source)
    ]
    assert found == []
