"""The parts of a node that its readers depend on."""

import asyncio
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import Any, Protocol

from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.messaging.log_access.partition_leader_client import PartitionLeaderClient
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.services.fetch import FetchService
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.clock import Clock
from ottla.errors import ErrorCode, OttlaError


class NotServingError(OttlaError):
    """This node has just started or is about to stop."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class Supervisor(Protocol):
    """Ends the background work of readers when the node stops."""

    def check_open(self) -> None:
        """Raise NotServingError when this node is about to stop."""

    def supervise(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        """Run a background task, and log its failure with `name`. Raises NotServingError."""


@dataclass(frozen=True)
class ReadDependencies:
    """Gives readers access to topics and the time."""

    incarnation: Incarnation
    lease: BrokerLease
    metadata_view: MetadataView
    leaders: PartitionLeaderClient
    fetch: FetchService
    clock: Clock
    timetable: CoarseTimers
