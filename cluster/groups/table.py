"""The name space that a coordinator's groups of all kinds share. Pure."""

import random

from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.groups import ClassicGroups
from ottla.cluster.groups.consumer.groups import ConsumerGroups
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.kind import GroupKind
from ottla.cluster.groups.mixed.migration import Downgrades
from ottla.cluster.groups.mixed.router import ProtocolRouter
from ottla.cluster.groups.records.group_record import GroupRecord
from ottla.cluster.groups.share.groups import ShareGroups


class GroupTable:
    """Finds the kind that holds a group. A new kind implements `GroupKind` and is added to `kinds`."""

    def __init__(self, context: CoordinatorContext, rng: random.Random) -> None:
        self.classic = ClassicGroups(context, rng)
        self.consumer = ConsumerGroups(context, Downgrades(context, self.classic), rng)
        self.share = ShareGroups(context)
        self.kinds: list[GroupKind] = [self.classic, self.consumer, self.share]
        self.router = ProtocolRouter(context, self.classic, self.consumer, self.kind_of, rng)
        """Takes the requests of classic and KIP-848 members."""

    def __contains__(self, group_id: str) -> bool:
        return group_id in self.kind_of(group_id).groups

    def kind_of(self, group_id: str) -> GroupKind:
        """Return the kind that holds a group. Any other id counts as classic, as in Kafka: it may have offsets."""
        # The classic kind comes last: a KIP-848 group whose deletion has failed hides a classic one of the same name.
        for kind in reversed(self.kinds):
            if group_id in kind.groups:
                return kind
        return self.classic

    def names(self) -> list[str]:
        """Return the ids of all groups."""
        return [group_id for kind in self.kinds for group_id in kind.groups]

    def load(self, record: GroupRecord, now: Timestamps) -> None:
        """Load a group record written by an earlier coordinator."""
        (owner,) = (kind for kind in self.kinds if kind.owns_key(record.key))
        owner.load(record, now)

    def loaded(self, now: Timestamps) -> None:
        """Start serving after all records were loaded."""
        for kind in self.kinds:
            kind.loaded(now)
