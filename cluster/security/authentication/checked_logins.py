"""Remembers the credentials that gRPC and HTTP connections have proved, and those that have failed. Pure."""

from collections import OrderedDict
from typing import NamedTuple

from ottla.cluster.security.authentication.login import Login

LOGINS_MAX = 20_000
FAILURES_MAX = 10_000


class CheckedLogin(NamedTuple):
    """A login, with the versions of the users and of the token keys at the time of its check."""

    login: Login
    versions: tuple[int, int]


class CheckedLogins:
    """Keeps logins by connection and by a hash of their credential. At the limit, the oldest connection is removed."""

    def __init__(self) -> None:
        self._by_connection: dict[str, dict[bytes, CheckedLogin]] = {}
        self._count = 0

    def find_login(self, connection: str, credential: bytes) -> CheckedLogin | None:
        """Return the result of the last check, if it is remembered."""
        return self._by_connection.get(connection, {}).get(credential)

    def add_login(self, connection: str, credential: bytes, checked: CheckedLogin) -> None:
        """Remember a successful check."""
        logins = self._by_connection.setdefault(connection, {})
        self._count += credential not in logins
        logins[credential] = checked
        if self._count > LOGINS_MAX:
            self.forget_connection(next(iter(self._by_connection)))

    def forget_connection(self, connection: str) -> None:
        """Remove all logins of a connection."""
        self._count -= len(self._by_connection.pop(connection, ()))


class FailedLogin(NamedTuple):
    """The parts of a `LoginFailedError`, with the versions of the users and of the token keys at its time."""

    message: str
    reason: str
    principal: str
    versions: tuple[int, int]
    holds_until_s: float
    """When the credential is worth another check, even with the same versions."""


class FailedLogins:
    """Keeps failures by connection and by a hash of their credential. At the limit, the least recent is removed."""

    def __init__(self) -> None:
        self._failures: OrderedDict[tuple[str, bytes], FailedLogin] = OrderedDict()

    def find_failure(self, connection: str, credential: bytes, versions: tuple[int, int]) -> FailedLogin | None:
        """Return the failure of the last check, if it is remembered and had these versions."""
        failed = self._failures.get((connection, credential))
        if failed is None or failed.versions != versions:
            return None
        self._failures.move_to_end((connection, credential))
        return failed

    def add_failure(self, connection: str, credential: bytes, failed: FailedLogin) -> None:
        """Remember a failed check."""
        self._failures[connection, credential] = failed
        if len(self._failures) > FAILURES_MAX:
            self._failures.popitem(last=False)
