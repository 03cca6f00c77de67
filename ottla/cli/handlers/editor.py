"""Opens a value in the user's editor."""

import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec
import typer

from ottla.common.text_files import PLAN_BYTES_MAX, TextFileError, read_text
from ottla.errors import ErrorCode, OttlaError


class EditorError(OttlaError):
    """The value could not be edited."""

    code = ErrorCode.INVALID_REQUEST


def edit_value(value: bytes | None) -> bytes:
    """Return the edited value. JSON is indented for editing, and must still be valid afterwards. Raises EditorError."""
    old = value or b""
    try:
        text, ending = msgspec.json.format(old, indent=2).decode(), ".json"
    except msgspec.DecodeError:
        text, ending = _text(old), ".txt"
    # Editors add a newline at the end, which is not part of the value.
    lines = text if text.endswith("\n") else f"{text}\n"
    while True:
        changed = _edited(lines, ending)
        if changed == lines:
            return old
        if ending == ".txt":
            return (changed if text.endswith("\n") else changed.removesuffix("\n")).encode()
        try:
            return msgspec.json.format(changed, indent=-1).encode()
        except msgspec.DecodeError as error:
            if not typer.confirm(f"That is not valid JSON: {error}. Edit it again?", default=True, err=True):
                raise EditorError("nothing was changed") from None
            lines = changed


def _text(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise EditorError("its value is not text; use --value-file to replace it") from None


def _edited(text: str, ending: str) -> str:
    is_windows = sys.platform == "win32"
    editor = os.environ.get("VISUAL") or os.environ.get("EDITOR") or ("notepad" if is_windows else "vi")
    with tempfile.TemporaryDirectory() as folder:
        # Editors recognise the format by the file extension.
        file = Path(folder) / f"value{ending}"
        file.write_text(text, encoding="utf-8")
        try:
            # Windows takes a command line, in which a backslash is part of a path.
            command = f'{editor} "{file}"' if is_windows else [*shlex.split(editor), str(file)]
            done = subprocess.run(command, check=False)
        except OSError as error:
            raise EditorError(
                f"the editor {editor!r} could not be started: {error.strerror}; set EDITOR, or use --value"
            ) from None
        if done.returncode:
            raise EditorError(f"{editor} exited with code {done.returncode}; nothing was changed")
        try:
            return read_text(file, "the edited value", PLAN_BYTES_MAX)
        except TextFileError as error:
            raise EditorError(f"{error}; nothing was changed") from None
