"""RaftDriver on an event loop with virtual time: acknowledged entries are kept, and disk errors stop the node."""

import asyncio
import errno
from collections.abc import Awaitable

import pytest

from ottla.errors import OttlaError
from ottla.kraft import driver as driver_module
from ottla.kraft.driver import RaftStorageError
from ottla.kraft.raft.errors import NotLeaderError, ProposalRefusedError
from ottla.kraft.raft.membership import ChangeKind, MembershipChange
from ottla.kraft.raft.messages import AppendEntries, TimeoutNow
from ottla.kraft.raft.ready import Role
from tests.kraft.driver_cluster import Cluster
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time


async def test_a_proposal_completes_when_the_leader_has_applied_it() -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        index = await leader.propose([b"a", b"b"])
        assert index == leader.node.applied_index == 3
        await cluster.until(lambda: all(p.register.commands == [b"a", b"b"] for p in cluster.processes))


async def test_proposals_get_their_indexes_at_once_and_share_syncs() -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        first = leader.node.last_index + 1
        syncs = sum(process.disk.syncs for process in cluster.processes)
        waiting = []
        for place in range(500):
            waiting.append(leader.propose([b"%d" % place]))
            assert leader.node.last_index == first + place
        assert await asyncio.gather(*waiting) == list(range(first, first + 500))
        assert sum(process.disk.syncs for process in cluster.processes) - syncs < 60


async def test_followers_reject_requests_and_name_the_leader() -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        await asyncio.sleep(0.5)
        follower = cluster.driver((cluster.leaders()[0] + 1) % 3)
        for ask in (lambda: follower.propose([b"x"]), follower.read, follower.transfer_leadership):
            with pytest.raises(NotLeaderError) as refused:
                ask()
            assert refused.value.leader_id == leader.node.leader_id


@pytest.mark.parametrize("seed", seeds(40))
async def test_r12_acknowledged_commands_survive_power_failures(seed: int) -> None:
    async with Cluster(seed, snapshot_log_bytes=2000) as cluster:
        acknowledged: list[bytes] = []
        for round_ in range(6):
            leader = await cluster.leader()
            cluster.loss = cluster.rng.choice((0.0, 0.05))
            commands = [b"%d.%d" % (round_, place) for place in range(30)]
            works = asyncio.gather(*(_note(leader.propose([command]), command, acknowledged) for command in commands))
            await asyncio.sleep(cluster.rng.uniform(0, 0.02))
            victims = cluster.rng.sample(range(3), cluster.rng.randrange(1, 4))
            await cluster.power_off(*victims)
            cluster.loss = 0.0
            for victim in victims:
                await cluster.start(victim)
            await works
        leader = await cluster.leader()
        await leader.propose([b"end"])
        await cluster.until(lambda: all(p.register.commands[-1:] == [b"end"] for p in cluster.processes))
        for process in cluster.processes:
            commands = process.register.commands
            assert set(acknowledged) <= set(commands), "an acknowledged command is lost"
            assert len(commands) == len(set(commands)), "a command was applied twice"
            assert commands == cluster.processes[0].register.commands


async def _note(proposal: Awaitable[int], command: bytes, acknowledged: list[bytes]) -> None:
    try:
        await proposal
    except NotLeaderError:
        return
    acknowledged.append(command)


async def test_a_slow_sync_delays_acknowledgements_but_causes_no_election() -> None:
    """A4, etcd #7617: a leader keeps its leadership when its disk takes seconds."""

    async with Cluster() as cluster:
        leader = await cluster.leader()
        await asyncio.sleep(0.5)
        for process in cluster.processes:
            process.disk.sync_seconds = (4.0, 4.0)
        facts = sum(len(process.facts) for process in cluster.processes)
        proposal = asyncio.ensure_future(leader.propose([b"slow"]))
        await asyncio.sleep(3.5)
        assert not proposal.done()
        await proposal
        assert sum(len(process.facts) for process in cluster.processes) == facts
        assert leader.node.role is Role.LEADER


async def test_r1_a_followers_acknowledgement_waits_for_its_own_disk() -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        await asyncio.sleep(0.5)
        for node_id, process in enumerate(cluster.processes):
            if node_id not in cluster.leaders():
                process.disk.sync_seconds = (2.0, 2.0)
        proposal = asyncio.ensure_future(leader.propose([b"x"]))
        await asyncio.sleep(1.9)
        assert leader.node.last_index > leader.node.commit_index
        await proposal


async def test_the_last_message_of_a_dead_leader_does_not_cancel_the_hint() -> None:
    async with Cluster() as cluster:
        await cluster.leader()
        dead = cluster.leaders()[0]
        cluster.cut.add(dead)
        await asyncio.sleep(0.2)
        for other in {0, 1, 2} - {dead}:
            follower = cluster.driver(other)
            follower.peer_unreachable(dead)
            follower.receive(AppendEntries(dead, other, follower.node.term, 0, 0, 0, 0))
        await cluster.until(lambda: cluster.leaders() != [dead], seconds=0.4)


@pytest.mark.parametrize("victim_leads", [True, False])
async def test_s1_an_io_error_stops_the_node_without_an_acknowledgement(victim_leads: bool) -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        await leader.propose([b"before"])
        victim = cluster.leaders()[0] if victim_leads else (cluster.leaders()[0] + 1) % 3
        process = cluster.processes[victim]
        process.disk.fail_next_sync()
        outcome = await asyncio.gather(leader.propose([b"x"]), return_exceptions=True)
        if victim_leads:
            assert isinstance(outcome[0], NotLeaderError)
            assert "unknown" in str(outcome[0])
        await cluster.until(lambda: process.failure is not None)
        assert isinstance(process.failure, RaftStorageError)
        with pytest.raises(NotLeaderError, match="stopped"):
            cluster.driver(victim).propose([b"y"])
        process.driver = None
        await (await cluster.leader()).propose([b"after"])


async def test_a_proposal_waits_while_the_disk_is_full() -> None:
    async with Cluster(voters=1) as cluster:
        leader = await cluster.leader()
        disk = cluster.processes[0].disk
        disk.capacity = disk.used_bytes() + 100
        proposal = asyncio.ensure_future(leader.propose([b"x" * 500]))
        await asyncio.sleep(3)
        assert not proposal.done()
        disk.capacity = None
        await proposal
        assert cluster.processes[0].register.commands == [b"x" * 500]


async def test_a_leader_with_a_full_disk_transfers_its_leadership() -> None:
    """It still sends heartbeats, so without the transfer no other node would start an election."""

    async with Cluster() as cluster:
        old = await cluster.leader()
        disk = cluster.processes[cluster.leaders()[0]].disk
        disk.capacity = disk.used_bytes()
        proposal = asyncio.ensure_future(old.propose([b"x" * 500]))
        await cluster.until(lambda: old.node.role is not Role.LEADER)
        await (await cluster.leader()).propose([b"others take it"])
        disk.capacity = None
        await asyncio.wait((proposal,))
        await cluster.until(lambda: all(b"others take it" in each.register.commands for each in cluster.processes))


async def test_a_proposal_that_another_leader_overwrites_fails_with_not_leader() -> None:
    async with Cluster() as cluster:
        await cluster.leader()
        old = cluster.leaders()[0]
        cluster.cut.add(old)
        lost = cluster.driver(old).propose([b"lost"])
        new = await cluster.leader()
        await new.propose([b"kept", b"too"])
        cluster.cut.clear()
        with pytest.raises(NotLeaderError, match="was not made"):
            await lost
        await cluster.until(lambda: cluster.processes[old].register.commands == [b"kept", b"too"])


async def test_a_proposal_with_an_unknown_result_fails_after_a_timeout() -> None:
    async with Cluster() as cluster:
        await cluster.leader()
        old = cluster.leaders()[0]
        cluster.cut.add(old)
        lost = cluster.driver(old).propose([b"lost"])
        began = asyncio.get_running_loop().time()
        with pytest.raises(NotLeaderError, match="unknown"):
            await lost
        assert asyncio.get_running_loop().time() - began < 3.5


async def test_r5_a_read_at_a_disconnected_leader_fails() -> None:
    async with Cluster() as cluster:
        await cluster.leader()
        old = cluster.leaders()[0]
        cluster.cut.add(old)
        with pytest.raises(NotLeaderError, match="leadership was lost"):
            await cluster.driver(old).read()


async def test_a_leadership_transfer_is_fast_and_loses_no_proposal() -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        old = cluster.leaders()[0]
        proposal = leader.propose([b"x"])
        leader.transfer_leadership()
        with pytest.raises(ProposalRefusedError):
            leader.propose([b"y"])
        await proposal
        await cluster.until(lambda: cluster.leaders() not in ([], [old]), seconds=0.5)


async def test_after_a_hint_a_dead_leader_is_replaced_quickly() -> None:
    gaps = []
    for seed in range(20):
        async with Cluster(seed) as cluster:
            await cluster.leader()
            dead = cluster.leaders()[0]
            await cluster.power_off(dead)
            began = asyncio.get_running_loop().time()
            while not cluster.leaders():
                # Links probe repeatedly, because the last message of the dead leader may cancel the first hint.
                for other in {0, 1, 2} - {dead}:
                    cluster.driver(other).peer_unreachable(dead)
                await asyncio.sleep(0.03)
            await (await cluster.leader()).propose([b"x"])
            gaps.append(asyncio.get_running_loop().time() - began)
    gaps.sort()
    assert gaps[10] < 0.1
    assert gaps[-1] < 0.5


async def test_a_new_member_catches_up_with_a_snapshot() -> None:
    async with Cluster(voters=1, spares=1, snapshot_log_bytes=3000, trailing_entries=5) as cluster:
        leader = await cluster.leader()
        for place in range(200):
            await leader.propose([b"%d" % place])
        await cluster.until(lambda: leader.node.first_index > 50)
        await leader.propose_membership(MembershipChange(ChangeKind.ADD_LEARNER, 1, "node1:1"))
        spare = cluster.processes[1]
        await cluster.until(lambda: spare.register.commands == cluster.processes[0].register.commands)
        assert spare.members[-1].learners == {1}
        await leader.propose_membership(MembershipChange(ChangeKind.PROMOTE, 1))
        await cluster.power_off(0, 1)
        for node_id in (0, 1):
            await cluster.start(node_id)
        await (await cluster.leader()).propose([b"end"])
        await cluster.until(lambda: spare.register.commands[-1] == b"end")
        assert cluster.driver(1).node.membership.voters == {0, 1}


async def test_links_stay_open_to_a_member_until_its_removal_is_committed() -> None:
    async with Cluster(voters=3) as cluster:
        leader = await cluster.leader()
        gone = (cluster.leaders()[0] + 1) % 3
        await leader.propose_membership(MembershipChange(ChangeKind.REMOVE, gone))
        await asyncio.sleep(1)
        seen = [membership.voters for membership in cluster.processes[cluster.leaders()[0]].members]
        assert seen == [{0, 1, 2}, {0, 1, 2} - {gone}]
        assert gone not in cluster.driver(gone).node.membership.voters


async def test_links_stay_open_while_a_removal_is_not_committed() -> None:
    async with Cluster(voters=3) as cluster:
        leader = await cluster.leader()
        node_id = cluster.leaders()[0]
        cluster.cut |= {0, 1, 2} - {node_id}
        gone = (node_id + 1) % 3
        removal = leader.propose_membership(MembershipChange(ChangeKind.REMOVE, gone))
        await asyncio.sleep(0.1)
        assert gone not in leader.node.membership.voters
        assert [members.voters for members in cluster.processes[node_id].members] == [{0, 1, 2}]
        cluster.cut.clear()
        await removal


async def test_messages_to_a_full_inbox_are_dropped_and_counted() -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        for _ in range(driver_module.INBOX_MESSAGES + 10):
            leader.receive(TimeoutNow(9, 8, 0))
        assert 10 <= leader.dropped_messages <= 12
        await leader.propose([b"x"])


async def test_stopping_a_driver_fails_waiting_requests() -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        node_id = cluster.leaders()[0]
        cluster.cut.add(node_id)
        proposal, read = leader.propose([b"x"]), leader.read()
        leader.stop()
        task = cluster.processes[node_id].task
        assert task is not None
        await task
        for waiting in (proposal, read):
            with pytest.raises(NotLeaderError, match="stopped"):
                await waiting


async def test_a_cancelled_request_does_not_affect_others() -> None:
    async with Cluster() as cluster:
        leader = await cluster.leader()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.0001):
                await leader.propose([b"x"])
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.0001):
                await leader.read()
        await leader.propose([b"y"])
        assert cluster.processes[cluster.leaders()[0]].register.commands == [b"x", b"y"]


async def test_a_read_error_during_startup_is_raised() -> None:
    async with Cluster(voters=1, snapshot_log_bytes=500) as cluster:
        leader = await cluster.leader()
        for _ in range(20):
            await leader.propose([b"x" * 50])
        await cluster.until(lambda: leader.node.snapshot is not None)
        await cluster.power_off(0)
        cluster.processes[0].disk.fail_reads = errno.EIO
        with pytest.raises((OttlaError, OSError)):
            await cluster.start(0)
