"""Whether an app works."""

from typing import NamedTuple


class Health(NamedTuple):
    """The answer to a health check. live: false if only a new process helps. ready: whether the app processes records.

    reason: why it does not, "" otherwise.
    """

    live: bool
    ready: bool
    reason: str = ""


FAILED = Health(live=False, ready=False, reason="it has stopped because of an error")
