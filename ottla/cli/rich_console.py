"""The console for tables and live displays. Import it where it is used, because rich is slow to load."""

from typing import NoReturn

import rich.console


class Console(rich.console.Console):
    """A console that leaves a closed output pipe to the program."""

    def on_broken_pipe(self) -> NoReturn:
        """Raise the error, where rich would exit with code 1."""
        raise BrokenPipeError
