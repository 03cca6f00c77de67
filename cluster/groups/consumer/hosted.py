"""Special rules for members that nodes host for their clients. Pure."""

from collections.abc import Iterator, Mapping

from ottla.cluster.groups.consumer.host import HostNode, host_of
from ottla.cluster.groups.consumer.reconciliation import NOTHING, ConsumerMember
from ottla.cluster.groups.consumer.state import ConsumerGroupState
from ottla.cluster.groups.settings import ConsumerTimes

INTERVAL_MS = 1_000_000
"""The heartbeat interval of hosted members.

It can be long: the coordinator regularly asks their node whether it still hosts them, requests a heartbeat when their
assignment changes, and notices when their node is gone.
"""
STATIC_INTERVAL_MS = 100_000
"""The heartbeat interval of hosted static members. The coordinator does not ask their node for them, because they may
be away for up to three times as long.
"""


def times_of(member: ConsumerMember, times: ConsumerTimes) -> ConsumerTimes:
    """Return the session timeout and heartbeat interval of a member.

    Members with a regular expression keep the group's interval, because they discover new topics on heartbeats.
    """
    if member.regex is None and host_of(member.member_id) is not None:
        interval_ms = INTERVAL_MS if member.instance_id is None else STATIC_INTERVAL_MS
        return ConsumerTimes(max(3 * interval_ms, times.session_timeout_ms), interval_ms)
    return times


def members_to_wake(state: ConsumerGroupState) -> Iterator[tuple[HostNode, str]]:
    """Yield the members that should send a heartbeat early.

    These are members whose assignment differs from their target. If the target must be recomputed, the first member
    is enough: its heartbeat triggers the computation.
    """
    is_stale = state.epoch > state.assignment_epoch
    for member_id, member in state.members.items():
        if is_stale or state.targets.get(member_id, NOTHING) != member.assigned:
            host = host_of(member_id)
            if host is not None:
                yield host, member_id
                if is_stale:
                    return


def members_of_lost_nodes(state: ConsumerGroupState, hosts: Mapping[int, int]) -> list[str]:
    """Return the members whose node is gone, given the broker epoch of each live node."""
    return [
        member_id
        for member_id, member in state.members.items()
        if member.instance_id is None
        and (host := host_of(member_id)) is not None
        and hosts.get(host.node_id) != host.broker_epoch
    ]
