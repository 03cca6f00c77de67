"""Counts the failed logins of each address. Pure."""

import ipaddress

ADDRESSES_MAX = 10_000
BURST_S = 5.0
"""An address may use the failures of this many seconds at once."""


class FailureBudget:
    """Tells how long an address must wait, so that it fails at most `rate` logins per second on average."""

    def __init__(self, rate: int, burst_s: float = BURST_S) -> None:
        self._burst_s = burst_s
        self._cost_s = 1 / rate
        self._repaid_s: dict[str, float] = {}
        """For each address, the time at which its failures no longer count; the least recent failure comes first."""

    def count_failure(self, address: str, now_s: float) -> None:
        """Count one failed login."""
        self._repaid_s[address] = max(self._repaid_s.pop(address, now_s), now_s) + self._cost_s
        if len(self._repaid_s) > ADDRESSES_MAX:
            del self._repaid_s[next(iter(self._repaid_s))]

    def wait_s(self, address: str, now_s: float) -> float:
        """Return the time until the next login of an address may be checked."""
        return max(self._repaid_s.get(address, now_s) - self._burst_s - now_s, 0.0)


def limited_address(host: str) -> str:
    """Return the name under which a host's failures count. One IPv6 machine usually has a whole /64 network."""
    if ":" not in host:
        return host
    try:
        address = ipaddress.IPv6Address(host)
    except ValueError:
        return host
    return str(ipaddress.IPv6Address(int(address) >> 64 << 64))
