"""Limits the log lines about clients that send invalid requests: some retry thousands of times."""

INTERVAL_S = 60.0
HOSTS_MAX = 1000


class ProtocolErrorLog:
    """Allows one line per minute and host, for at most HOSTS_MAX hosts. Pure."""

    def __init__(self) -> None:
        self._logged: dict[str, tuple[float, int]] = {}

    def due(self, host: str, now_s: float) -> int | None:
        """Return how many lines were suppressed since the last one if the next is due, and None otherwise."""
        logged_s, suppressed = self._logged.pop(host, (now_s - INTERVAL_S, 0))
        if now_s - logged_s < INTERVAL_S:
            self._logged[host] = logged_s, suppressed + 1
            return None
        if len(self._logged) >= HOSTS_MAX:
            del self._logged[next(iter(self._logged))]
        self._logged[host] = now_s, 0
        return suppressed
