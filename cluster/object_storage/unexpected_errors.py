"""Keeps a bug in object storage from ending a node. The next leader would run the same job, so it could end all."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.messages import BackupError
from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError

RESTART_S = 15.0


class UnexpectedErrors:
    """Counts and logs the errors that no job expects."""

    def __init__(self) -> None:
        self.count = 0
        self.on_error: Callbacks[Exception] = Callbacks()
        self._limited_log = RateLimitedLogger(get_logger("object_storage"), LASTING_S)

    @contextmanager
    def as_job_failure(self) -> Iterator[None]:
        """Turn an unexpected error of the block into BackupError."""
        try:
            yield
        except OttlaError:
            raise
        except Exception as error:
            self.count += 1
            self._limited_log.write(logging.ERROR, "an object storage job has failed unexpectedly", exc_info=error)
            self.on_error.run(error)
            raise BackupError(f"unexpected {error!r:.200}: please report this with the node's log") from error

    async def keep_running(self, run: Callable[[], Awaitable[None]]) -> None:
        """Run a loop until cancelled, and start it again after an unexpected error."""
        while True:
            with suppress(BackupError), self.as_job_failure():
                await run()
            await asyncio.sleep(RESTART_S)
