"""Assembles the parts of a broker that serve share groups."""

import asyncio

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.node.broker_parts import BrokerParts
from ottla.cluster.services.coordinator_locator import CoordinatorTopic
from ottla.cluster.services.internal_topic_creation import InternalTopic
from ottla.cluster.shares.coordinators import ShareCoordinators
from ottla.cluster.shares.fetch import ShareFetchService
from ottla.cluster.shares.group_states import GroupStates
from ottla.cluster.shares.groups import ShareGroupService
from ottla.cluster.shares.leader import LeaderDependencies
from ottla.cluster.shares.leaders import SharePartitionLeaders
from ottla.cluster.shares.messages import ASK_SHARE_INTENT
from ottla.cluster.shares.troubles import ShareTroubles
from ottla.common.node_log import get_logger
from ottla.common.rounds import RoundLimiter
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.topic_names import SHARE_STATE_TOPIC

REACHED_LIMITS_MAX = 10


class ShareServices:
    """Holds the services of share groups, and runs their coordinators and leaders as one `CoordinatorService`."""

    def __init__(self, broker: BrokerParts) -> None:
        admin, metadata, rpc, settings = broker.admin, broker.metadata, broker.rpc, broker.group_settings
        authorizer, rng, counters = broker.authorizer, broker.environment.rng, broker.environment.counters
        limited_log = RateLimitedLogger(get_logger("shares"), LASTING_S)
        topic = CoordinatorTopic(InternalTopic(admin, SHARE_STATE_TOPIC), metadata, broker.leader_liveness)
        self.coordinators = ShareCoordinators(broker.replicas, broker.partitions, topic, admin, rpc, broker.clock, rng)
        self._group_coordinators = broker.coordinators
        states = self.states = GroupStates(broker.coordinators, admin, broker.lease, rng, lambda: self.leaders.loads)
        dependencies = LeaderDependencies(
            states=self.coordinators.states,
            intents=rpc.register(ASK_SHARE_INTENT, states, broker.group_location),
            offsets=broker.offsets,
            metadata_view=admin,
            settings=settings,
            clock=broker.clock,
            counters=counters.shares,
            limited_log=limited_log,
            load_starts=RoundLimiter(rests=False),
        )
        self.leaders: SharePartitionLeaders = SharePartitionLeaders(broker.partitions, dependencies, rpc)
        self.troubles = ShareTroubles(self.coordinators.runtime, self.leaders, broker.clock)
        self.groups = ShareGroupService(
            broker.coordinators, states, metadata, authorizer, broker.groups.audit, limited_log
        )
        self.fetch = ShareFetchService(
            self.leaders, broker.fetch, broker.partitions, metadata, authorizer, settings, counters.traffic
        )

    def reached_limits(self) -> list[str]:
        """Return some reasons for which this broker's coordinators refuse new share groups or share-partitions."""
        refusals = [shard.machine.groups.share.limit.refusals() for shard in self._group_coordinators.shards()]
        refusals += [shard.machine.limit.refusals() for shard in self.coordinators.runtime.served()]
        return sorted(set[str]().union(*refusals))[:REACHED_LIMITS_MAX]

    async def run_coordinators(self) -> None:
        """Run the share coordinators and the share-partitions until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.coordinators.run_coordinators())
            tasks.create_task(self.leaders.run_leaders())

    def roles_changed(self, image: MetadataImage) -> None:
        """Open and close shards, and close the share-partitions that this broker no longer leads."""
        self.coordinators.runtime.roles_changed(image)
        self.leaders.roles_changed()

    def lease_ended(self) -> None:
        """Close all shards. The locks stay, because the next write notices another leader."""
        self.coordinators.runtime.lease_ended()
