"""Whether an app works."""

from typing import NamedTuple


class Health(NamedTuple):
    """The answer to a health check. live: false if only a new process helps. ready: whether the app processes records.

    reason: why it does not, "" otherwise. outbox_age_s: how long the oldest unsent row of the process's outboxes has
    waited; None if none runs, or if that is unknown. It does not change `ready`.
    """

    live: bool
    ready: bool
    reason: str = ""
    outbox_age_s: float | None = None


FAILED = Health(live=False, ready=False, reason="it has stopped because of an error")
