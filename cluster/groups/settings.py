"""The settings of group coordinators, with Kafka's keys and defaults."""

import random
from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple
from uuid import UUID

import msgspec

from ottla.kraft.metadata.share_config import ShareSettings

MEMBER_ID_PREFIX_MAX = 1000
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
    """The broker's settings for groups. `consumer_*` are Kafka's group.consumer.*, which apply to KIP-848 groups."""

    min_session_timeout_ms: int = 6_000
    max_session_timeout_ms: int = 1_800_000
    initial_rebalance_delay_ms: int = 3_000
    """How long an empty classic group waits for more members."""
    max_size: int = 2**31 - 1
    """The most members of a classic group."""
    offset_metadata_max_bytes: int = 4096
    offsets_retention_ms: int = 7 * 24 * 60 * 60 * 1000
    consumer_session_timeout_ms: int = 45_000
    consumer_heartbeat_interval_ms: int = 5_000
    consumer_max_size: int = 2**31 - 1
    consumer_assignors: tuple[str, ...] = ("uniform", "range")
    """The first one is the default."""
    consumer_migration_policy: MigrationPolicy = MigrationPolicy.BIDIRECTIONAL
    own_times: Mapping[str, ConsumerTimes] = msgspec.field(default_factory=dict)
    """The timeouts of groups with their own settings, by group id."""
    share_max_size: int = 200
    share_max_sessions: int = 2_000
    share_defaults: ShareSettings = ShareSettings()
    own_share_settings: Mapping[str, ShareSettings] = msgspec.field(default_factory=dict)

    def share_settings(self, group_id: str) -> ShareSettings:
        """Return the settings of a share group."""
        return self.own_share_settings.get(group_id, self.share_defaults)

    def consumer_times(self, group_id: str) -> ConsumerTimes:
        """Return the timeouts of a KIP-848 group."""
        return self.own_times.get(group_id) or ConsumerTimes(
            self.consumer_session_timeout_ms, self.consumer_heartbeat_interval_ms
        )


class MemberClient(msgspec.Struct, frozen=True):
    """The client that sends a request."""

    client_id: str
    host: str
    knows_member_id_required: bool = True
    """Whether it joins again after MEMBER_ID_REQUIRED (KIP-394)."""
    makes_member_id: bool = False
    """Whether it must generate its member id (KIP-1082)."""
    own_times: ConsumerTimes | None = None
    """The timeouts that a KIP-848 member requests instead of the group's."""
    replaces_static: bool = False
    """Whether a new process replaces a static member that has not left, as in the classic protocol (KIP-345). KIP-848
    refuses the new process until the session of the old one ends.
    """

    def new_member_id(self, instance_id: str | None, rng: random.Random) -> str:
        """Return a new member id. It starts with the instance or client id, truncated to fit into the log."""
        number = UUID(int=rng.getrandbits(128), version=4)
        return f"{(instance_id or self.client_id)[:MEMBER_ID_PREFIX_MAX]}-{number}"
