"""Rules that give Kafka clients an error, a late response or none, to test cases that are hard to provoke."""

from difflib import get_close_matches
from enum import IntEnum
from typing import NamedTuple

from ottla.errors import ErrorCode, OttlaError
from ottla.wire.api_keys import ApiKey

NOT_INTERCEPTABLE = (ApiKey.API_VERSIONS, ApiKey.ALTER_CLIENT_QUOTAS)


class Reply(NamedTuple):
    """The response that an intercepted client gets.

    With neither an error nor a delay, the request is processed and the connection is closed without a response.
    """

    error: ErrorCode | None = None
    """It is returned instead of processing the request."""
    delay_s: float = 0.0
    """Delays the normal response."""

    @classmethod
    def of(cls, error: ErrorCode | str | int | None, delay_ms: float | None, drop: bool) -> Reply:
        """Create a reply from exactly one of the options. Raises OttlaError when none or several are given."""
        if (error is not None) + (delay_ms is not None) + drop != 1:
            raise OttlaError("pass exactly one of error=..., delay_ms=... and drop=True")
        if delay_ms is not None:
            if delay_ms <= 0:
                raise OttlaError(f"delay_ms={delay_ms:g} is not a delay; it must be greater than 0")
            return cls(delay_s=delay_ms / 1000)
        if error is None:
            return cls()
        code = named(ErrorCode, error, "error") if isinstance(error, str) else _numbered(error)
        if code == ErrorCode.NONE:
            raise OttlaError("NONE is not an error; do not intercept requests that should succeed")
        return cls(code)

    def __str__(self) -> str:
        if self.error is not None:
            return f"fails with {self.error.name}"
        if self.delay_s:
            return f"gets its response {self.delay_s * 1000:g} ms later"
        return "is processed, and its connection closed"


class Interception:
    """A rule that gives some requests of Kafka clients another response."""

    def __init__(self, api: str, reply: Reply, client_id: str | None = None, times: int | None = None) -> None:
        """Create a rule. `client_id` and `times` limit it to one client and some requests. Raises OttlaError."""
        if times is not None and times < 1:
            raise OttlaError(f"times={times} must be at least 1, or None for all requests")
        self.api = named(ApiKey, api, "request")
        if self.api in NOT_INTERCEPTABLE:
            raise OttlaError(f"{api} cannot be intercepted")
        self.reply = reply
        self.count = 0
        """How many requests were intercepted."""
        self._client_id = client_id
        self._times = times

    def __str__(self) -> str:
        client = "" if self._client_id is None else f" of {self._client_id}"
        limit = "" if self._times is None else f", {self._times} times"
        return f"{spelled(self.api)}{client} {self.reply}{limit}"

    def matches(self, api_key: int, client_id: str) -> bool:
        """Return whether the rule applies to a request."""
        return (
            api_key == self.api
            and self._client_id in (None, client_id)
            and (self._times is None or self.count < self._times)
        )


def named[E: IntEnum](kind: type[E], name: str, what: str) -> E:
    """Return the member with this name, ignoring case and underscores. Raises OttlaError with the nearest name."""
    known = {_plain(member.name): member for member in kind}
    member = known.get(_plain(name))
    if member is None:
        near = get_close_matches(_plain(name), known, 1, 0)
        raise OttlaError(f"there is no {what} {name!r}; the nearest is {spelled(known[near[0]])}")
    return member


def _numbered(error: int) -> ErrorCode:
    try:
        return ErrorCode(error)
    except ValueError:
        raise OttlaError(
            f"there is no error {error!r}; use Kafka's name, such as NOT_ENOUGH_REPLICAS, or its number"
        ) from None


def _plain(name: str) -> str:
    return name.replace("_", "").lower()


def spelled(member: IntEnum) -> str:
    """Return the name of a member as Kafka's documentation spells it."""
    return member.name.title().replace("_", "") if isinstance(member, ApiKey) else member.name
