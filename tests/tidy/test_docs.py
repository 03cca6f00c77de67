"""Generated pages are current, and the links and commands in the documents are valid."""

import re
import tokenize
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer.main
from typer.testing import CliRunner

from docgen import tour
from docgen.generate import PAGES
from ottla.cli.main.program import app
from tests.support.tracked import ROOT, shown_screenshots, tracked

DOCUMENTS = [path for path in tracked() if path.suffix == ".md"]
LINK = re.compile(r"\]\(([^)\s]+)\)")
BLOCK = re.compile(r"```.*?\n(.*?)```", re.DOTALL)
# Not the end of a URL or of a longer path.
NAMED_PAGE = re.compile(r"(?<![\w/.-])(?:\.\./)*(docs/[\w/-]+(?:\.\w+)?(?:#[\w-]+)?)")
CODE = re.compile(r"`([^`\n]+)`")
COMMAND = re.compile(r"(?:^|[\s$|;(])ottla ((?:[a-z]|--?[a-z]).*)")


@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_a_generated_page_is_up_to_date(path: Path) -> None:
    assert path.read_text("utf-8") == PAGES[path](), "run `make docs`"


def test_the_names_in_the_tour_exist_in_their_files() -> None:
    prose = BLOCK.sub("", tour.TARGET.read_text("utf-8"))
    # A stop begins with the link to its file, and ends at the next heading.
    stops = re.findall(r"\[(\S+)\]\(\.\./\.\./\1\)(.*?)(?=\n#|\Z)", prose, re.DOTALL)
    assert stops
    missing = []
    for path, text in stops:
        with tokenize.open(ROOT / path) as source:
            names = {token.string for token in tokenize.generate_tokens(source.readline) if token.type == tokenize.NAME}
        missing += [f"{path}: {name}" for name in CODE.findall(text) if name not in names]
    assert missing == []


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: path.relative_to(ROOT).as_posix())
def test_relative_links_lead_somewhere(path: Path) -> None:
    text = path.read_text(encoding="utf-8")
    local = [each for each in LINK.findall(text) if "://" not in each]
    assert [link for link in local if not _leads_somewhere(path, link)] == []


def test_the_screenshots_are_those_that_pages_show() -> None:
    assert {path.name for path in (ROOT / "docs/screenshots").glob("*.png")} == shown_screenshots()


def test_the_pages_that_the_source_names_exist() -> None:
    # Tests make up paths, and fail by themselves without a page that they read.
    files = [path for path in tracked() if path.suffix != ".md" and not path.is_relative_to(ROOT / "tests")]
    named = {(path, link) for path in files for link in NAMED_PAGE.findall(path.read_text("utf-8", errors="ignore"))}
    assert named
    assert sorted(f"{path}: {link}" for path, link in named if not _leads_somewhere(ROOT / "README.md", link)) == []


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: path.relative_to(ROOT).as_posix())
def test_commands_and_their_options_exist(path: Path) -> None:
    wrong = [line for line in _commands(path.read_text(encoding="utf-8")) if not _exists(line)]
    assert wrong == []


def test_the_check_of_commands_finds_what_is_wrong() -> None:
    assert _exists("topics create orders --partitions 3 | cat")
    assert _exists("local")
    assert not _exists("topics creat orders")
    assert not _exists("topics create orders --partition 3")
    assert _exists("kafka-topics --bootstrap-server HOST:PORT --list")
    assert not _exists("kafka-topics --bootstrap-server HOST:PORT --lists")


def _leads_somewhere(page: Path, link: str) -> bool:
    name, _, anchor = link.partition("#")
    target = page.parent / name if name else page
    return target.exists() and (not anchor or anchor in _anchors(target))


def _anchors(path: Path) -> set[str]:
    """Return the ids that GitHub generates for headings."""
    headings = re.findall(r"^#+ (.+)$", path.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", each.lower()).replace(" ", "-") for each in headings}


def _commands(text: str) -> Iterator[str]:
    """Return the arguments of all `ottla` commands in code blocks and spans."""
    for block in BLOCK.findall(text):
        for line in block.replace("\\\n", " ").splitlines():
            if found := COMMAND.search(line):
                yield found[1]
    for span in CODE.findall(BLOCK.sub("", text)):
        if span.startswith("ottla ") and (found := COMMAND.search(span)):
            yield found[1]


def _exists(line: str) -> bool:
    command: Any = typer.main.get_command(app)
    words = re.split(r"\s*[|<>&;]+\s|\s#", line)[0].split()
    while words and not words[0].startswith("-") and hasattr(command, "commands"):
        command = command.commands.get(words.pop(0))
    if command is None:
        return False
    known = {option for parameter in command.params for option in parameter.opts}
    if command.name.startswith("kafka-"):
        # These commands parse their arguments themselves.
        told = CliRunner().invoke(app, [command.name, "--help"]).stdout
        known |= set(re.findall(r"--[a-z-]+", told))
    options = {word.partition("=")[0] for word in words if re.match(r"--?[a-z]", word)}
    return options <= known | {"--help"}
