"""Reads Java's `.properties` format, in which Kafka's brokers and tools keep their settings."""

import re
from pathlib import Path

from ottla.common.text_files import TextFileError, read_text

_LINE = re.compile(r"[ \t\f]*+(?:[#!][^\n]*|((?:\\.|[^\\\n])*)\\?)(?:\n|\Z)", re.DOTALL)
_CONTINUATION = re.compile(r"(\\\\)|\\\n[ \t\f]*")
_ENTRY = re.compile(r"((?:\\.|[^\\=: \t\f])*)[ \t\f]*[=:]?[ \t\f]*(.*)")
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")
_CONTROL_CHARACTERS = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def read_properties(path: Path) -> dict[str, str]:
    """Read a file. As in Kafka, its comments may have any encoding. Raises TextFileError."""
    entries = parse_properties(read_text(path, errors="replace"))
    if any("\ufffd" in key + value for key, value in entries.items()):
        raise TextFileError(f"{path} has a setting that is not UTF-8 text: save it as UTF-8")
    return entries


def parse_properties(text: str) -> dict[str, str]:
    """Return the entries as `java.util.Properties.load` does, with values stripped as in Kafka. Lines end with LF."""
    entries = {}
    for line in _LINE.findall(text):
        entry = _ENTRY.fullmatch(_CONTINUATION.sub(r"\1", line))
        assert entry is not None
        if entry[0]:
            entries[_unescaped(entry[1])] = _unescaped(entry[2]).strip()
    return entries


def _unescaped(text: str) -> str:
    def character(escape: re.Match[str]) -> str:
        code = escape[1]
        return chr(int(code[1:], 16)) if len(code) > 1 else _CONTROL_CHARACTERS.get(code, code)

    # Java writes a character above U+FFFF as two escapes.
    return _ESCAPE.sub(character, text).encode("utf-16", "surrogatepass").decode("utf-16", "replace")
