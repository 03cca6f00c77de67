"""Links, commands, options and versions in the documents are valid."""

import json
import re
import tokenize
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer.main
from typer.testing import CliRunner

from docs import messages, openapi, tour
from docs.generate import INDEX, KAFKA, RIGHTS, TARGET, document, index_page, kafka_page, messaging_page, rights_page
from ottla.cli.main.program import app
from tests.compat.clients.programs import QUIX

ROOT = Path(__file__).parents[2]
DOCUMENTS = sorted(
    each for where in ("", "docs/**/", "examples/**/", "ottla/cli/**/") for each in ROOT.glob(f"{where}*.md")
)
LINK = re.compile(r"\]\(([^)\s]+)\)")
BLOCK = re.compile(r"```.*?\n(.*?)```", re.DOTALL)
TEST = re.compile(r"`(tests/[\w/]+\.py)::(\w+)`")
CODE = re.compile(r"`([^`\n]+)`")
COMMAND = re.compile(r"(?:^|[\s$|;(])ottla ((?:[a-z]|--?[a-z]).*)")


def test_the_generated_pages_are_up_to_date() -> None:
    assert TARGET.read_text(encoding="utf-8") == document(), "run `make docs`"
    assert INDEX.read_text(encoding="utf-8") == index_page(), "run `make docs`"
    assert KAFKA.read_text(encoding="utf-8") == kafka_page(), "run `make docs`"
    assert RIGHTS.read_text(encoding="utf-8") == rights_page(), "run `make docs`"
    assert messages.TARGET.read_text("utf-8") == messaging_page(), "run `make docs`"
    assert openapi.TARGET.read_text("utf-8") == openapi.openapi_document(), "run `make docs`"


def test_tests_that_documents_name_exist() -> None:
    named = {each for path in DOCUMENTS for each in TEST.findall(path.read_text(encoding="utf-8"))}
    assert named
    missing = [f"{path}::{name}" for path, name in named if f"def {name}(" not in (ROOT / path).read_text("utf-8")]
    assert not missing


def test_the_excerpts_in_the_tour_match_the_source() -> None:
    page = tour.TARGET.read_text("utf-8")
    assert len(tour.EXCERPT.findall(page)) == len(BLOCK.findall(page)) == 6, "the page promises six generated excerpts"
    assert page == tour.tour_page(), "run `make docs`, and check that the text still describes the code"


def test_the_names_in_the_tour_exist_in_their_files() -> None:
    prose = BLOCK.sub("", tour.TARGET.read_text("utf-8"))
    # A stop begins with the link to its file, and ends at the next heading or list item.
    stops = re.findall(r"\[(\S+)\]\(\.\./\.\./\1\)(.*?)(?=\n#|\n\d+\. )", prose, re.DOTALL)
    assert len(stops) == 15 + 5, "the page says that it has fifteen files and five stages"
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
    broken = []
    for link in local:
        name, _, anchor = link.partition("#")
        target = path.parent / name if name else path
        if not target.exists() or (anchor and anchor not in _anchors(target)):
            broken.append(link)
    assert broken == []


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: path.relative_to(ROOT).as_posix())
def test_commands_and_their_options_exist(path: Path) -> None:
    wrong = [line for line in _commands(path.read_text(encoding="utf-8")) if not _exists(line)]
    assert wrong == []


def test_the_table_of_clients_has_the_versions_that_are_pinned() -> None:
    clients = ROOT / "tests" / "compat" / "clients"
    go = (clients / "go" / "go.mod").read_text(encoding="utf-8")
    node = json.loads((clients / "node" / "package.json").read_text(encoding="utf-8"))
    java, streams, tools = (
        (clients.parent / each / "pom.xml").read_text(encoding="utf-8")
        for each in ("clients/java", "clients/streams", "tools")
    )
    topicctl = (clients.parent / "tools" / "topicctl" / "go.mod").read_text(encoding="utf-8")
    pinned = {
        "Java": re.search(r"kafka-clients</artifactId>\s+<version>([^<]+)", java)[1],  # type: ignore[index]
        "Kafka Streams": re.search(r"kafka-streams</artifactId>\s+<version>([^<]+)", streams)[1],  # type: ignore[index]
        "MirrorMaker 2": re.search(r"connect-mirror</artifactId>\s+<version>([^<]+)", tools)[1],  # type: ignore[index]
        "topicctl": re.search(r"segmentio/topicctl v(\S+)", topicctl)[1],  # type: ignore[index]
        "Quix Streams": QUIX.partition("==")[2],
        "franz-go": re.search(r"twmb/franz-go v(\S+)", go)[1],  # type: ignore[index]
        "sarama": re.search(r"IBM/sarama v(\S+)", go)[1],  # type: ignore[index]
        "kafka-go": re.search(r"segmentio/kafka-go v(\S+)", go)[1],  # type: ignore[index]
        "kafkajs": node["dependencies"]["kafkajs"],
    }
    rows = dict(re.findall(r"^\| ([^|]+) \| (\d[^|]*) \|", KAFKA.read_text(), re.MULTILINE))
    assert {name: rows.get(name) for name in pinned} == pinned


def test_the_readme_and_the_grpc_guide_quote_the_measured_rates() -> None:
    results = (ROOT / "benchmarks/results/grpc.md").read_text("utf-8")
    guide = re.findall(r"(?m)\| ([\d,]+) \|$", (ROOT / "docs/guides/grpc/publishing.md").read_text("utf-8"))
    (readme,) = re.findall(r"gRPC callers \| ([\d,]+), or ([\d,]+)", (ROOT / "README.md").read_text("utf-8"))
    assert set(readme) <= set(guide) <= set(re.findall(r"\| Ottla \| ([\d,]+) ", results))


def test_the_check_of_commands_finds_what_is_wrong() -> None:
    assert _exists("topics create orders --partitions 3 | cat")
    assert _exists("local")
    assert not _exists("topics creat orders")
    assert not _exists("topics create orders --partition 3")
    assert _exists("kafka-topics --bootstrap-server HOST:PORT --list")
    assert not _exists("kafka-topics --bootstrap-server HOST:PORT --lists")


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
