"""Only explicit deletion removes records: they outlive lost metadata (docs/design/consensus.md#lost-metadata)."""

import asyncio
import copy

import pytest

from ottla.simulator.cluster import until
from tests.simulation.lost_metadata.operator import LIMIT_S, LostMetadata, logs, run_with_cluster, serves, stray
from tests.support.seeds import seeds


@pytest.mark.parametrize("seed", seeds(12))
def test_records_of_topics_that_the_recovered_node_did_not_know_are_kept(seed: int) -> None:
    """Nodes 1 and 2 may lose power at any moment after the records are acknowledged."""

    async def work(lab: LostMetadata) -> None:
        cluster = lab.cluster
        await lab.make("known", 1, 2, 3)
        await lab.stop(3)
        await lab.make("late", 1, 2)
        await asyncio.sleep(cluster.rng.choice((0.0, 0.001, 0.02, 1.0)))
        await lab.stop(1, 2, power_loss=seed % 3 > 0)
        await lab.recover(3)
        await lab.join(1, 2)
        for node in cluster.nodes[:2]:
            await until(lambda: logs(node) == {"known"}, LIMIT_S, "the stray logs")  # noqa: B023
            assert await stray(node) == {"late": ["late/0", "late/1", "late/2"]}
        # The name is free: a new topic with that name does not conflict with the stray log, even after a restart.
        await lab.make("late", 2, 1, records=1)
        await lab.stop(1)
        await lab.join(1)
        assert await stray(cluster.nodes[0]) == {"late": ["late/0", "late/1", "late/2"]}
        assert logs(cluster.nodes[0]) == {"known", "late"}

    run_with_cluster(work, seed)


@pytest.mark.parametrize("recovered", [False, True])
def test_logs_deleted_or_moved_while_a_node_was_down_are_removed(recovered: bool) -> None:
    """This also holds if the cluster was since recovered from a node that knows of the deletion and the move."""

    async def work(lab: LostMetadata) -> None:
        cluster = lab.cluster
        await lab.make("stays", 1, 2, 3)
        await lab.make("deleted", 1, 2, 3)
        await lab.make("moved", 1, 2)
        await lab.stop(1)
        await lab.delete("deleted")
        await lab.move("moved", 2, 3)
        if recovered:
            await until(lambda: lab.all_know("moved", 2, 3), LIMIT_S, "what node 3 is to know")
            await lab.stop(2, 3)
            await lab.recover(3)
            await lab.join(2)
        await lab.join(1)
        await until(lambda: logs(cluster.nodes[0]) == {"stays"}, LIMIT_S, "the deletions")
        for node in cluster.nodes:
            assert await stray(node) == {}

    run_with_cluster(work)


def test_two_recoveries_of_one_log_are_told_apart() -> None:
    """Node 2 is recovered after node 3 already was. It knows nothing of the topics that were created in between."""

    async def work(lab: LostMetadata) -> None:
        cluster = lab.cluster
        await lab.make("known", 1, 2, 3)
        await lab.stop(1, 2, 3)
        await lab.recover(3)
        await lab.join(1)
        for number in range(4):
            await lab.make(f"between-{number}", 3, 1, records=1)
        await lab.stop(1, 3)
        await lab.recover(2)
        # This history grows longer than the other.
        for number in range(40):
            await lab.make(f"after-{number}", 2, records=0)
        for node_id in (1, 3):
            # Both histories count one recovery, so the nodes cannot detect that they were left behind.
            await lab.join_again(node_id)
            node = cluster.node(node_id)
            await until(lambda: logs(node) == {"known"}, LIMIT_S, "the stray logs")  # noqa: B023
            assert set(await stray(node)) == {f"between-{number}" for number in range(4)}

    run_with_cluster(work)


def test_a_voter_that_was_restored_from_an_older_copy_costs_no_records() -> None:
    """No recovery marks the rollback: the only voter just resumes from an older state."""

    async def work(lab: LostMetadata) -> None:
        cluster = lab.cluster
        voter = cluster.nodes[0]
        await lab.make("known", 2, 3)
        await lab.stop(1)
        older = copy.deepcopy(voter.disk)
        await lab.join(1)
        await lab.make("late", 2, 3)
        await lab.stop(1, 2, 3)
        voter.disk = older
        voter.start()
        await until(lambda: serves(voter), LIMIT_S, "the voter")
        for number in range(30):
            await lab.make(f"after-{number}", 1, records=0)
        for node in cluster.nodes[1:]:
            await lab.join_again(node.node_id)
            await until(lambda: "late" not in logs(node), LIMIT_S, "the stray logs")  # noqa: B023
            assert await stray(node) == {"late": ["late/0", "late/1", "late/2"]}

    run_with_cluster(work, voters=(1,))
