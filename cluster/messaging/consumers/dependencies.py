"""The parts of a node that its consumers depend on."""

import asyncio
import random
from dataclasses import dataclass

from ottla.cluster.counters import ConsumerCounters
from ottla.cluster.limits.join_limiter import JoinLimiter
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.messaging.consumers.commit_rounds import CommitRounds
from ottla.cluster.messaging.consumers.group_coordinator_client import GroupCoordinatorClient
from ottla.cluster.messaging.consumers.group_topics import GroupTopics
from ottla.cluster.messaging.consumers.service_epoch import ServiceEpoch
from ottla.cluster.messaging.log_access.dependencies import ReadDependencies
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.common.clock import Clock
from ottla.common.concurrency import wait_for_event
from ottla.retries.core.key_scheduler import NEVER_MS


@dataclass(frozen=True)
class ConsumerDependencies(ReadDependencies):
    """Also gives consumers access to groups, and lets them write."""

    side_topics: GroupTopics
    groups: GroupCoordinatorClient
    publish: PublishService
    rng: random.Random
    join_limiter: JoinLimiter
    commit_rounds: CommitRounds
    service_epoch: ServiceEpoch
    limited_log: RateLimitedLogger
    authorizer: Authorizer
    counters: ConsumerCounters


class NodeDueClock:
    """Provides the cluster's time to dispatchers; implements `ottla.retries.ports.DueClock`."""

    def __init__(self, clock: Clock) -> None:
        self.now_ms = clock.wall_ms

    async def wait(self, event: asyncio.Event, until_ms: int) -> None:
        """Wait for the event, but no longer than until `until_ms`."""
        left_s = None if until_ms == NEVER_MS else max(0.0, (until_ms - self.now_ms()) / 1000)
        await wait_for_event(event, left_s)
