"""Removes internal frames from tracebacks."""

import asyncio
import importlib
import traceback
from pathlib import Path

from ottla.errors import shortened

_INTERNAL_PATHS = (
    "<frozen ",
    *(str(Path(file).parent) for file in (importlib.__file__, asyncio.__file__)),
    str(Path(__file__).parents[2]),
)


def user_trace(error: BaseException) -> str:
    """Format the traceback from the first frame of user code on, or all of it if there is none. Long texts of
    exceptions are shortened.
    """
    begins = error.__traceback__
    while begins is not None and begins.tb_frame.f_code.co_filename.startswith(_INTERNAL_PATHS):
        begins = begins.tb_next
    # A SyntaxError describes lines that did not run.
    if begins is None and not isinstance(error, SyntaxError):
        begins = error.__traceback__
    try:
        parts = traceback.format_exception(type(error), error, begins)
    except Exception as failed:  # noqa: BLE001 - formatting calls methods of the exception
        parts = [*traceback.format_tb(begins), f"(no text: formatting it raised {type(failed).__name__})\n"]
    return "".join(map(shortened, parts))
