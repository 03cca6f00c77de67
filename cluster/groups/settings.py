"""The settings of group coordinators, with Kafka's keys and defaults."""

import random
from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple
from uuid import UUID

import msgspec

NAME_SHOWN = 1000
"""The maximum length of the client or instance id in generated member ids."""


class ConsumerTimes(NamedTuple):
    """The timeouts of one KIP-848 group in milliseconds, within the configured limits."""

    session_timeout_ms: int
    heartbeat_interval_ms: int


class MigrationPolicy(Enum):
    """The allowed migrations of groups with members: group.consumer.migration.policy."""

    DISABLED = "disabled"
    UPGRADE = "upgrade"
    DOWNGRADE = "downgrade"
    BIDIRECTIONAL = "bidirectional"

    @property
    def upgrades(self) -> bool:
        """Return whether classic groups may become KIP-848 groups."""
        return self in (MigrationPolicy.UPGRADE, MigrationPolicy.BIDIRECTIONAL)

    @property
    def downgrades(self) -> bool:
        """Return whether KIP-848 groups may become classic groups."""
        return self in (MigrationPolicy.DOWNGRADE, MigrationPolicy.BIDIRECTIONAL)


class GroupSettings(msgspec.Struct, frozen=True):
    """Group settings. Times are in milliseconds, sizes in bytes.

    min_session_timeout_ms, max_session_timeout_ms: group.{min,max}.session.timeout.ms.
    initial_rebalance_delay_ms: group.initial.rebalance.delay.ms, how long an empty group waits for more members.
    max_size: group.max.size.
    offset_metadata_max_bytes: offset.metadata.max.bytes.
    offsets_retention_ms: offsets.retention.minutes.
    consumer_*: group.consumer.*, for KIP-848 groups.
    consumer_assignors: the first one is the default.
    own_times: the timeouts of groups with their own settings, by group id.
    """

    min_session_timeout_ms: int = 6_000
    max_session_timeout_ms: int = 1_800_000
    initial_rebalance_delay_ms: int = 3_000
    max_size: int = 2**31 - 1
    offset_metadata_max_bytes: int = 4096
    offsets_retention_ms: int = 7 * 24 * 60 * 60 * 1000
    consumer_session_timeout_ms: int = 45_000
    consumer_heartbeat_interval_ms: int = 5_000
    consumer_max_size: int = 2**31 - 1
    consumer_assignors: tuple[str, ...] = ("uniform", "range")
    consumer_migration_policy: MigrationPolicy = MigrationPolicy.BIDIRECTIONAL
    own_times: Mapping[str, ConsumerTimes] = msgspec.field(default_factory=dict)

    def consumer_times(self, group_id: str) -> ConsumerTimes:
        """Return the timeouts of a KIP-848 group."""
        return self.own_times.get(group_id) or ConsumerTimes(
            self.consumer_session_timeout_ms, self.consumer_heartbeat_interval_ms
        )


class MemberClient(msgspec.Struct, frozen=True):
    """The client that sends a request.

    makes_member_id: whether it must generate its member id (KIP-1082). own_times: the timeouts that a KIP-848 member
    requests instead of the group's. replaces_static: whether a new process replaces a static member that has not left,
    as in the classic protocol (KIP-345); KIP-848 refuses the new process until the session of the old one ends.
    """

    client_id: str
    host: str
    knows_member_id_required: bool = True
    makes_member_id: bool = False
    own_times: ConsumerTimes | None = None
    replaces_static: bool = False

    def new_member_id(self, instance_id: str | None, rng: random.Random) -> str:
        """Return a new member id. It starts with the instance or client id, truncated to fit into the log."""
        number = UUID(int=rng.getrandbits(128), version=4)
        return f"{(instance_id or self.client_id)[:NAME_SHOWN]}-{number}"
