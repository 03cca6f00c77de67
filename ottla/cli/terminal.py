"""Writes the output of all commands. Clients choose names, messages and records, so none may control a terminal."""

import io
import re
import sys

import typer

_CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
"""Control characters except tab and line feed, and the characters that reverse the direction of text."""


def escape_controls(text: str) -> str:
    """Return text with its control characters written as Python does, such as `\\x1b`. Lines and tabs stay."""
    return _CONTROLS.sub(lambda control: ascii(control.group())[1:-1], text)


def as_line(text: str) -> str:
    """Escape control characters, and also line feeds and tabs, with which a name could forge a row of a table."""
    return escape_controls(text).replace("\n", "\\n").replace("\t", "\\t")


def echo(text: str = "", *, err: bool = False) -> None:
    """Print text for people, with its control characters escaped. err: on standard error."""
    typer.echo(escape_controls(text), err=err)  # noqa: TID251 - the only caller


def for_output(data: bytes) -> bytes:
    """Return records or other data to write to standard output: unchanged, unless that is a terminal."""
    if not sys.stdout.isatty():
        return data
    return escape_controls(data.decode(errors="backslashreplace")).encode()


def write_data(text: str) -> None:
    """Write text that programs read, such as CSV, to standard output. Only a terminal gets it escaped."""
    sys.stdout.write(escape_controls(text) if sys.stdout.isatty() else text)


def use_utf8() -> None:
    """Read and write text as UTF-8 on Windows, like records and JSON. Its pipes default to a code page such as cp1252,
    which lacks most characters.
    """
    if sys.platform == "win32":
        for stream in (sys.stdin, sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(encoding="utf-8", errors=stream.errors)
