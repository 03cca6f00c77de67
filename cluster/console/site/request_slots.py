"""Limits the console's concurrent requests, so that health checks always find a free connection. Pure."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from ottla.cluster.console.site.errors import TooManyRequestsError


class RequestSlots:
    """Counts the running requests of one kind, in total and by client."""

    def __init__(self, kind: str, total_max: int, per_client_max: int) -> None:
        """Errors name the requests as `kind`."""
        self._kind = kind
        self._total_max = total_max
        self._per_client_max = per_client_max
        self._running: Counter[str] = Counter()

    @contextmanager
    def hold_slot(self, client: str) -> Iterator[None]:
        """Count one request while it runs. Raises TooManyRequestsError."""
        if self._running[client] >= self._per_client_max:
            raise TooManyRequestsError(
                f"{client} already has {self._per_client_max} {self._kind} on this node: close some tabs"
            )
        if self._running.total() >= self._total_max:
            raise TooManyRequestsError(f"this node already serves {self._total_max} {self._kind}: use another node")
        self._running[client] += 1
        try:
            yield
        finally:
            self._running[client] -= 1
            if not self._running[client]:
                del self._running[client]
