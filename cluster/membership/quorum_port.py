"""Access to this node's Raft driver for operator commands and the shutdown."""

import asyncio

from ottla.cluster.peers.raft_links import RaftLinks
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.driver import RaftDriver
from ottla.kraft.raft.membership import MembershipChange
from ottla.kraft.raft.ready import LeadershipFact, Role
from ottla.kraft.raft.status import RaftStatus

log = get_logger("quorum")

TRANSFER_TIMEOUT_S = 3.0


class TransferFailedError(OttlaError):
    """Quorum leadership did not move in time; the transfer may be retried."""

    code = ErrorCode.REQUEST_TIMED_OUT
    retriable = True


class QuorumPort:
    """Changes the quorum's members and leader, and describes its state."""

    def __init__(self, driver: RaftDriver, links: RaftLinks) -> None:
        self._driver = driver
        self._links = links
        self._changed = asyncio.Event()
        driver.on_leadership.add(self._leadership_changed)

    def _leadership_changed(self, _fact: LeadershipFact) -> None:
        self._changed.set()

    def status(self) -> RaftStatus:
        """Return the quorum's state as this node sees it."""
        return self._driver.status()

    async def propose_membership(self, change: MembershipChange) -> int:
        """Propose a change and wait for its commit.

        Raises NotLeaderError, MembershipBusyError, MembershipChangeError, ProposalRefusedError.
        """
        return await self._driver.propose_membership(change)

    async def transfer_leadership(self, target: int) -> None:
        """Transfer leadership and wait until another node leads.

        Raises NotLeaderError, MembershipChangeError, ProposalRefusedError, TransferFailedError.
        """
        self._driver.transfer_leadership(target)
        await self._await_other_leader()

    async def hand_over(self) -> None:
        """Transfer leadership to another live voter if this node leads, which avoids an election timeout."""
        if self._driver.node.role is not Role.LEADER or not self._other_live_voters():
            return
        self._driver.give_up_leadership()
        try:
            await self._await_other_leader()
        except TransferFailedError as error:
            log.warning("quorum leadership was not handed over", reason=str(error))

    def _other_live_voters(self) -> frozenset[int]:
        """Return the other voters that are not known to be dead."""
        return self._driver.node.membership.voters.difference(self._links.dead, [self._driver.node_id])

    async def _await_other_leader(self) -> None:
        node = self._driver.node
        try:
            async with asyncio.timeout(TRANSFER_TIMEOUT_S):
                while node.role is Role.LEADER or node.leader_id is None:
                    if not self._other_live_voters():
                        raise TransferFailedError("no other voter is alive")
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            raise TransferFailedError(
                f"leadership of the quorum did not move within {TRANSFER_TIMEOUT_S:g} s"
            ) from None
