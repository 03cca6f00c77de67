"""Finds the times in which the cluster had no majority, from the changes of the nodes' roles. Pure.

Such a time is no failover: without a controller nobody is fenced, and afterwards all nodes may keep their partitions.

Each change of a role says when a controller last renewed the node's lease. The latest of these times counts, because
one node may have been cut off while the others served. An election involves a majority, so one of its nodes was there
until the end. Only if that node has restarted, and nobody has its events, does an outage begin too early or not at all.
"""

from collections.abc import Container, Sequence
from itertools import groupby
from operator import attrgetter

from msgspec import Struct

from ottla.cluster.console.events.cluster_event import RESUMED, ClusterEvent


class QuorumOutage(Struct, frozen=True):
    """The cluster had no controller for longer than a lease lasts, so no node served clients.

    began_ms: a lease was last renewed. ended_ms: `leader` was elected or has resumed; these two are None while no
    node that answers knows a leader.
    """

    began_ms: int
    ended_ms: int | None
    leader: int | None


def find_outages(
    roles: Sequence[ClusterEvent], lease_ms: int, now_ms: int, answering: Container[int]
) -> list[QuorumOutage]:
    """Return the outages, newest first.

    Args:
        roles: The events of the kind `quorum_role`, oldest first.
        answering: The nodes whose latest events are among them.
    """
    # A leader that renews no lease has not ended the outage, so a later one replaces it.
    by_beginning: dict[int, QuorumOutage] = {}
    renewed_ms = 0
    # By term, because a node that was paused reports late.
    for _, of_term in groupby(sorted(roles, key=attrgetter("term")), attrgetter("term")):
        events = list(of_term)
        if following := [event for event in events if event.broker >= 0]:
            elected = following[0]
            began_ms = max([renewed_ms, *(each.until_ms for each in following if each.until_ms < elected.time_ms)])
            by_beginning[began_ms] = QuorumOutage(began_ms, elected.time_ms, elected.broker)
        for event in following:
            if event.role == RESUMED:
                by_beginning[event.until_ms] = QuorumOutage(event.until_ms, event.time_ms, event.broker)
        renewed_ms = max(renewed_ms, *(event.until_ms for event in events))
    leaders = {event.node: event.broker for event in roles if event.node in answering}
    if set(leaders.values()) == {-1}:
        by_beginning[renewed_ms] = QuorumOutage(renewed_ms, None, None)
    outages = reversed(by_beginning.values())
    return [each for each in outages if 0 < each.began_ms < (each.ended_ms or now_ms) - lease_ms]
