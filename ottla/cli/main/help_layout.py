"""Lays out `--help` as plain text. Typer's own layouts cut long names and summaries, or break options at a hyphen."""

import inspect
import shutil
import textwrap
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from typer.core import TyperCommand, TyperGroup

from ottla.cli.main.commands import SECTIONS

MAX_WIDTH = 100
MIN_WIDTH = 50
MAX_NAME_WIDTH = 26
"""A longer name gets a line of its own."""


class PlainCommand(TyperCommand):
    """A command with plain help."""

    def get_help(self, ctx: Any) -> str:
        """Return the text of --help."""
        return _help_text(self, ctx)


class PlainGroup(TyperGroup):
    """A group of commands with plain help."""

    def get_help(self, ctx: Any) -> str:
        """Return the text of --help."""
        return _help_text(self, ctx)


def _help_text(command: Any, context: Any) -> str:
    blocks = [command.get_usage(context), *(_wrap(text) for text in _paragraphs(command.help))]
    blocks += ["\n".join([f"{title}:", *_table(rows)]) for title, rows in _sections(command, context).items()]
    return "\n\n".join([*blocks, *(_wrap(text) for text in _paragraphs(command.epilog))])


def _sections(command: Any, context: Any) -> dict[str, list[tuple[str, str]]]:
    sections = defaultdict(list)
    for parameter in command.get_params(context):
        if row := parameter.get_help_record(context):
            title = getattr(parameter, "rich_help_panel", None) or f"{parameter.param_type_name.title()}s"
            # Older versions of typer escape brackets for rich, even in plain text.
            sections[title].append((row[0], row[1].replace("\\[", "[")))
    commands = getattr(command, "commands", {})
    for title, names in ({"Commands": commands} if context.parent else SECTIONS).items():
        for name in names:
            sections[title].append((name, _paragraphs(commands[name].help)[0]))
    return sections


def _paragraphs(text: str | None) -> list[str]:
    return inspect.cleandoc(text).split("\n\n") if text else []


def _table(rows: Sequence[tuple[str, str]]) -> Iterator[str]:
    width = min(MAX_NAME_WIDTH, max(len(name) for name, _ in rows))
    for name, text in rows:
        has_own_line = len(name) > width or not text
        if has_own_line:
            yield f"  {name}"
        if text:
            yield _wrap(text, f"  {'' if has_own_line else name:{width}}  ")


def _wrap(text: str, prefix: str = "") -> str:
    width = max(MIN_WIDTH, min(MAX_WIDTH, shutil.get_terminal_size().columns))
    # A list that fits no line, such as the default addresses, may break after its commas.
    words = (word.replace(",", ", ") if len(prefix + word) > width else word for word in text.split())
    return textwrap.fill(
        " ".join(words),
        width,
        initial_indent=prefix,
        subsequent_indent=" " * len(prefix),
        break_long_words=False,
        break_on_hyphens=False,
    )
