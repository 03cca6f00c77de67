"""The options of a client's consumer."""

from typing import NamedTuple

from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.retries.core.key_scheduler import HandlerLimits
from ottla.retries.core.policy import Exponential, Retry
from ottla.retries.dispatcher import DispatchSettings

NEVER = 2**31
"""A practically unlimited number of deliveries."""


class ConsumerOptions(NamedTuple):
    """The options that a client has requested.

    latest: start at the end of a partition for which the group has no committed offset. by_key: deliver the next record
    of a key only after the previous one is acknowledged. max_deliveries: 0 for no limit.
    """

    subscription: GroupSubscription
    latest: bool
    by_key: bool
    max_records: int
    max_bytes: int
    max_deliveries: int

    def dispatch_settings(self) -> DispatchSettings:
        """Return the settings for dispatchers.

        Without `by_key`, no record moves to the retry log. The partition's next consumer may use `by_key`, and would
        then regard earlier records of a key in the retry log as processed.
        """
        return DispatchSettings(
            Retry(
                self.max_deliveries or NEVER,
                Exponential("1s", "1m"),
                outage_timeout="0s",
                in_memory=3 if self.by_key else NEVER,
                in_memory_for="5s" if self.by_key else "8760h",
            ),
            HandlerLimits(concurrency=self.max_records, window=max(2 * self.max_records, 1000)),
            by_key=self.by_key,
        )
