"""/livez, /readyz and /startupz, the health checks for load balancers, containers and people."""

from ottla.cluster.failover.readiness import Readiness
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse, json

STARTING = "the node is starting and checks its logs"


class LivePage:
    """Reports that the event loop runs. Without an answer, the process should be restarted."""

    async def get(self, _request: HttpRequest) -> HttpResponse:
        """Return 200."""
        return json(200, {"live": True})


class StartupPage:
    """Reports whether the node has caught up since its start, for the next step of a rolling restart."""

    def __init__(self, readiness: Readiness | None, *, hides_reason: bool) -> None:
        """`readiness` is None while the broker starts. A node with security hides the reason (`ReadyStatePage`)."""
        self._readiness = readiness
        self._hides_reason = hides_reason

    async def get(self, _request: HttpRequest, /) -> HttpResponse:
        """Return 200 or 503."""
        reason = STARTING if self._readiness is None else self._readiness.startup_reason()
        details = {} if self._hides_reason else {"reason": reason}
        return json(503 if reason else 200, {"started": not reason, **details})


class ReadyStatePage:
    """Replaces ReadyPage on a node with security: it needs no login, and reasons may name topics."""

    def __init__(self, readiness: Readiness | None) -> None:
        """`readiness` is None while the broker starts."""
        self._readiness = readiness

    async def get(self, _request: HttpRequest, /) -> HttpResponse:
        """Return 200 or 503, without a reason."""
        is_ready = self._readiness is not None and not self._readiness.reason
        return json(200 if is_ready else 503, {"ready": is_ready, **_warning(self._readiness)})


class ReadyPage:
    """Reports whether the node serves clients: 200 or 503, with each check and its reason."""

    def __init__(self, readiness: Readiness | None) -> None:
        """`readiness` is None while the broker starts, which may take minutes after a crash."""
        self._readiness = readiness

    async def get(self, _request: HttpRequest) -> HttpResponse:
        """Return the checks. `reason` is that of the first failed one; `checks` has all by name."""
        if self._readiness is None:
            opened = {"ok": False, "reason": STARTING}
            return json(503, {"ready": False, "reason": STARTING, "checks": {"opened": opened}})
        reason = self._readiness.reason
        checks = {check.name: {"ok": not check.reason, "reason": check.reason} for check in self._readiness.checks()}
        body = {"ready": not reason, "reason": reason, **_warning(self._readiness), "checks": checks}
        return json(503 if reason else 200, body)


def _warning(readiness: Readiness | None) -> dict[str, str]:
    if readiness is None or not readiness.is_disk_full:
        return {}
    return {"warning": "the disk is full: this node's replicas accept no records until you free space or inodes"}
