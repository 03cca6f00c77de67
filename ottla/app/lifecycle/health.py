"""Whether an app works."""

from typing import NamedTuple


class Health(NamedTuple):
    """The answer to a health check."""

    live: bool
    """False if only a new process helps."""
    ready: bool
    """Whether the app processes records."""
    reason: str = ""
    """Why it is not ready, otherwise ""."""
    outbox_age_s: float | None = None
    """How long the oldest unsent row of the process's outboxes has waited; None if none runs, or if that is unknown. It
    does not change `ready`.
    """


FAILED = Health(live=False, ready=False, reason="it has stopped because of an error")
