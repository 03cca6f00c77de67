"""The options of a client's consumer."""

from collections.abc import Collection, Mapping
from types import MappingProxyType
from typing import NamedTuple

from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.cluster.messaging.consumers.nacks import BACKOFF
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.retries.core.key_scheduler import HandlerLimits
from ottla.retries.core.policy import Retry
from ottla.retries.dispatcher import DispatchSettings

NEVER = 2**31
"""A practically unlimited number of deliveries."""
PRIORITIES_MAX = 100


def checked_priorities(priorities: Mapping[str, int], topics: Collection[str]) -> dict[str, int]:
    """Return a request's priorities, given its topics, or none for a pattern. Raises InvalidRequestError."""
    if len(priorities) > PRIORITIES_MAX:
        raise InvalidRequestError(f"there are {len(priorities)} priorities; the maximum is {PRIORITIES_MAX}")
    if topics and (unknown := priorities.keys() - set(topics)):
        raise InvalidRequestError(f"priorities names {min(unknown)[:250]!r}, which is not in topics: add or remove it")
    return dict(priorities)


class ConsumerOptions(NamedTuple):
    """The options that a client has requested."""

    subscription: GroupSubscription
    latest: bool
    """Start at the end of a partition for which the group has no committed offset."""
    by_key: bool
    """Deliver the next record of a key only after the previous one is acknowledged."""
    max_records: int
    max_bytes: int
    max_deliveries: int
    """0 for no limit."""
    priorities: Mapping[str, int] = MappingProxyType({})
    """By topic."""
    dead_letter_expired: bool = False
    is_pulled: bool = False
    """Its records are leased to the clients of Pull."""

    def dispatch_settings(self) -> DispatchSettings:
        """Return the settings for dispatchers.

        Without `by_key`, no record moves to the retry log. The partition's next consumer may use `by_key`, and would
        then regard earlier records of a key in the retry log as processed.
        """
        return DispatchSettings(
            Retry(
                self.max_deliveries or NEVER,
                BACKOFF,
                outage_timeout="0s",
                in_memory=3 if self.by_key else NEVER,
                in_memory_for="5s" if self.by_key else "8760h",
            ),
            # The client is told that its acknowledgements are committed.
            HandlerLimits(self.max_records, exact_commits=True, moves_blocking_keys=self.by_key),
            by_key=self.by_key,
            dead_letter_expired=self.dead_letter_expired,
        )
