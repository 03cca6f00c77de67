"""Reads the text files that people write: settings, plans, scenarios and passwords.

A file is UTF-8 unless a byte order mark says otherwise, as after `>` in Windows PowerShell. Nothing is guessed, and no
error quotes a file, which may hold a secret.
"""

import re
from itertools import accumulate
from pathlib import Path
from typing import Any

import webencodings

from ottla.common.wording import human_size
from ottla.errors import ErrorCode, OttlaError

FILE_BYTES_MAX = 1 << 20
PLAN_BYTES_MAX = 32 << 20
"""For files with an entry for each topic or partition."""
PASSWORD_BYTES_MAX = 4096
DEPTH_MAX = 20
"""Of brackets, and of the parts of a key. `tomllib` recurses for the former and is quadratic in the latter."""

_STRING_OR_COMMENT = re.compile(
    r'''"""(?:[^"\\]++|\\.|"(?!""))*+"{0,5}|"(?:[^"\\\n]++|\\.)*+"?|#[^\n]*+|'''
    r"""'''(?:[^']++|'(?!''))*+'{0,5}|'[^'\n]*+'?""",
    re.DOTALL,
)
_LONG_KEY = re.compile(rf"(?:\.[\w \t-]*+){{{DEPTH_MAX}}}")
_BRACKET = re.compile(r"[][{}]")
THOUSANDS = re.compile(r"[+-]?[1-9][0-9]{0,2}\.000")
"""Many countries write 600000 as 600.000, which would pass for the whole number 600."""


class TextFileError(OttlaError):
    """A file cannot be read as text."""

    code = ErrorCode.INVALID_REQUEST


def read_text(path: Path, name: str = "", bytes_max: int = FILE_BYTES_MAX, *, errors: str = "strict") -> str:
    """Read a file with `decode_text`. Errors show `name` if the path may be a secret. Raises TextFileError."""
    name = name or str(path)
    try:
        with path.open("rb") as file:
            data = file.read(bytes_max + 1)
    except OSError as error:
        hint = "; Docker mounts a directory where the file is missing" if isinstance(error, IsADirectoryError) else ""
        raise TextFileError(f"{name} cannot be read: {error.strerror}{hint}") from None
    return decode_text(data, name, bytes_max, errors=errors)


def decode_text(data: bytes, name: str, bytes_max: int = FILE_BYTES_MAX, *, errors: str = "strict") -> str:
    """Return the text without a byte order mark, and with LF at the ends of lines. Raises TextFileError."""
    if len(data) > bytes_max:
        raise TextFileError(f"{name} is larger than the limit of {human_size(bytes_max)}")
    try:
        text: str = webencodings.decode(data, "utf-8", errors=errors)[0]
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise TextFileError(f"{name} is not {error.encoding.upper()} text in line {line}: save it as UTF-8") from None
    if "\0" in text:
        raise TextFileError(
            f"{name} has zero bytes, as UTF-32 has, or UTF-16 without a byte order mark: save it as UTF-8"
        )
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read_secret(path: Path, key: str, bytes_max: int = PASSWORD_BYTES_MAX) -> str:
    """Return the password or token in the file that a setting names. Raises TextFileError."""
    # The path may be the secret itself, under the wrong key.
    name = f"the file of {key}"
    if secret := read_text(path, name, bytes_max).rstrip("\n"):
        return secret
    raise TextFileError(f"{name} is empty")


def parse_toml(text: str) -> dict[str, Any]:
    """Parse TOML in bounded time and memory. Raises ValueError."""
    import tomllib

    structure = _STRING_OR_COMMENT.sub("", text)
    depths = accumulate(1 if bracket[0] in "[{" else -1 for bracket in _BRACKET.finditer(structure))
    if any(depth > DEPTH_MAX for depth in depths) or _LONG_KEY.search(structure):
        raise ValueError(f"it is nested deeper than the limit of {DEPTH_MAX} levels")
    return tomllib.loads(text, parse_float=_unambiguous_float)


def _unambiguous_float(text: str) -> float:
    if THOUSANDS.fullmatch(text):
        raise ValueError(ambiguity(text))
    return float(text)


def ambiguity(number: str) -> str:
    """Return what is wrong with a number that matches THOUSANDS."""
    return f"the point in {number} may separate thousands: write {number.replace('.', '')} or {number[:-4]}"
