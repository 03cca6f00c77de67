"""What the operations for retries and for dead letters share: clients, the list of topics, and parts of responses."""

from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Annotated, NamedTuple

from msgspec import Meta, Struct

from ottla.app.sdk_logs import SdkLogs
from ottla.client.admin import Admin
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.console_worker.administration.requests import NamedGroup
from ottla.console_worker.failures.log_summaries import LogAccess

ROWS_MAX = 200
"""The maximum length of a list in a response."""
COUNTS_MAX = 8
MESSAGE_CHARACTERS_MAX = 200
"""How much of an exception's message a list has."""

_Text = Annotated[str, Meta(max_length=1000)]


class FailureCause(NamedTuple):
    """The qualified name of an exception, or "", and its masked message."""

    exception: str
    message: str


class FailureFilter(NamedGroup, frozen=True):
    """Selects failed records of a group. key: the whole key, as text. exception: a part of its name or message.

    exception_name: its whole name.
    """

    topic: _Text | None = None
    key: _Text | None = None
    exception: _Text | None = None
    exception_name: _Text | None = None

    @property
    def has_cause(self) -> bool:
        """Whether `matches_cause` can be false."""
        return bool(self.exception or self.exception_name)

    def matches_record(self, topic: str, key: bytes | None) -> bool:
        """Return whether the topic and the key are the wanted ones."""
        return self.topic in (None, topic) and (self.key is None or self.key.encode() == key)

    def matches_cause(self, cause: FailureCause) -> bool:
        """Return whether the exception is a wanted one. The message is masked, so a search cannot reveal it."""
        has_text = (self.exception or "").lower() in ": ".join(cause).lower()
        return has_text and self.exception_name in (None, cause.exception)


class NamedCount(Struct, frozen=True):
    """How many records have an exception, or come from a topic."""

    name: str
    count: int


def most_common(names: Iterable[str], limit: int = COUNTS_MAX) -> list[NamedCount]:
    """Return the most frequent names, the most frequent first."""
    return [NamedCount(*pair) for pair in Counter(filter(None, names)).most_common(limit)]


@asynccontextmanager
async def reading_logs(bootstrap: BootstrapOrConfig) -> AsyncIterator[LogAccess]:
    """Return clients that only read, and so need neither a producer nor the right to write."""
    async with Admin(bootstrap) as admin:
        logs = SdkLogs(bootstrap, admin)
        try:
            yield LogAccess(admin, logs)
        finally:
            await logs.close()
