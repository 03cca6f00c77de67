"""Builds the commands that messages suggest. Anyone can choose a group's name, and an operator pastes the command.

A node does not know the reader's shell, so a command is written for all of them. Each value stays one word in a POSIX
shell and in PowerShell. In cmd.exe, which knows no single quotes, it at least runs nothing. The console's pages have
the same rules in `commandLine`.
"""

import re

UNQUOTABLE = "NAME"
"""Stands for a value that no quotes protect in every shell."""

_PLAIN = re.compile(r"[\w./][\w./:=+-]*")
# PowerShell takes typographic quotes for plain ones. In messages, a backtick ends the command.
_UNSAFE_IN_DOUBLE_QUOTES = re.compile(r'["“”„`$!%]|\\\\|\\$')
_UNSAFE_IN_SINGLE_QUOTES = re.compile(r"['‘’‚‛`&|<>]")


def command_line(template: str, *values: object) -> str:
    """Put a value in place of each word `{}`. A list gives several words, and repeats the option before it."""
    words: list[str] = []
    # After `--`, an argument that begins with a hyphen is not taken for an option.
    options: list[str] = []
    arguments: list[str] = []
    remaining = iter(values)
    for part in re.findall(r"--[\w-]+ \{\}|\S+", template):
        if not part.endswith("{}"):
            words.append(part)
            options.append(part)
            continue
        value = next(remaining)
        for each in map(str, value if isinstance(value, list) else [value]):
            words.append(part.removesuffix("{}") + _quoted(each))
            if part == "{}":
                arguments.append(each)
            else:
                options.append(words[-1])
    if any(argument.startswith("-") for argument in arguments):
        words = [*options, "--", *map(_quoted, arguments)]
    return " ".join(words)


def _quoted(value: str) -> str:
    if _PLAIN.fullmatch(value):
        return value
    if not value.isprintable():
        return UNQUOTABLE
    if not _UNSAFE_IN_DOUBLE_QUOTES.search(value):
        return f'"{value}"'
    return UNQUOTABLE if _UNSAFE_IN_SINGLE_QUOTES.search(value) else f"'{value}'"
