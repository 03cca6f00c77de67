"""How long the records of this process's outboxes have waited. Outboxes write it, and apps report it."""

oldest_row_s: dict[object, tuple[str, float]] = {}
"""For each running relay: the name of its outbox, and the age of its oldest unsent row; 0 if there is none."""


def outbox_ages() -> dict[str, float]:
    """Return the ages in seconds by the names of the outboxes. Any thread may call it."""
    return dict(sorted(oldest_row_s.copy().values()))
