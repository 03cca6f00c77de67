"""Finds the active controller, which is the leader of the metadata quorum, or explains why there is none."""

import asyncio
from collections.abc import Collection

from ottla.cluster.peers.raft_links import RaftLinks
from ottla.common.wording import listed
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata.errors import NotControllerError


class ControllerLocator:
    """The active controller as an `RpcTarget`. `ClusterJoiner` sets `waits_for`."""

    def __init__(self, driver: RaftDriver, links: RaftLinks) -> None:
        self._driver = driver
        self._links = links
        self.waits_for = ""
        """Why this node is not in the quorum yet, as text; empty when it is."""
        self.emptied: frozenset[int] = frozenset()
        """Nodes that answered, while there was no leader, that their metadata log is empty."""

    async def find(self, _: object = None) -> int:
        """Return the id of the active controller. Raises NotControllerError if this node knows none."""
        leader = self._driver.node.leader_id
        if leader is None:
            raise NotControllerError(self.why_missing)
        return leader

    async def wait_for_leader(self, max_wait_s: float) -> None:
        """If this node knows no leader, wait until the leadership changes, but no longer than this."""
        if self._driver.node.leader_id is not None:
            return
        changed = asyncio.Event()

        def on_change(_fact: object) -> None:
            changed.set()

        timer = asyncio.get_running_loop().call_later(max_wait_s, changed.set)
        self._driver.on_leadership.add(on_change)
        try:
            await changed.wait()
        finally:
            timer.cancel()
            self._driver.on_leadership.discard(on_change)

    def describe(self, _: object) -> str:
        """Name the target in a message."""
        return "the active controller"

    def leadership(self) -> tuple[int | None, int]:
        """Return the leader of the quorum that this node knows, or None, and its term."""
        return self._driver.node.leader_id, self._driver.node.term

    @property
    def why_missing(self) -> str:
        """Return why this node knows no controller, and the solution."""
        return self.waits_for or no_leader(
            self._driver.node_id, self._driver.node.membership.voters, self._links.dead, self.emptied
        )


def no_leader(
    node_id: int, voters: Collection[int], unreachable: Collection[int], emptied: Collection[int] = ()
) -> str:
    """Describe the voters, how many must be up, which ones are unreachable, and the solution.

    `emptied` are the nodes that have returned without their metadata log.
    """
    if not voters:
        return f"there is no controller: node {node_id} is new and has not joined a metadata quorum yet"
    needed = len(voters) // 2 + 1
    missing = sorted(set(voters) & set(unreachable))
    reason = f"there is no controller: node {node_id} does not know of a leader in the metadata quorum. "
    reason += f"Of the quorum's voters ({listed(sorted(voters))}), {needed} must be up"
    lost = sorted(set(voters) & set(emptied))
    if len(voters) - len(lost) < needed:
        return (
            f"{reason} with their metadata logs, but {listed(lost)} lost theirs; start voters that still have "
            f"theirs, or, if there are none, stop node {node_id} and recover from its metadata: `ottla quorum recover`"
        )
    if len(voters) - len(missing) < needed:
        return (
            f"{reason}, but nodes {listed(missing)} do not answer. Start them, and the cluster recovers by itself"
            if len(missing) > 1
            else f"{reason}, but node {missing[0]} does not answer. Start it, and the cluster recovers by itself"
        )
    absent = f" (no answer from {listed(missing)})" if missing else ""
    return (
        f"{reason}{absent} and reach each other; if no leader is elected within seconds, check their "
        f"logs, their network and `ottla quorum describe`"
    )
