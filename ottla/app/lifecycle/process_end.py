"""Ends a process whose handlers cannot be stopped."""

import logging
import os
import sys
from typing import NoReturn

FAILED = 1
"""The exit code of a process that a supervisor should replace."""


class OwnProcess:
    """The process of `app.run()`. Nothing else runs in it, so it may end."""

    def end(self) -> NoReturn:
        """End the process at once, with all of its threads. Python itself would wait for those that run handlers."""
        logging.shutdown()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(FAILED)
