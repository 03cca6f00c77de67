"""`ottla groups` against real processes."""

import asyncio
from pathlib import Path

import pytest

from ottla import Admin, Consumer
from ottla.local.cluster import LocalCluster
from tests.integration.groups_lab import filled
from tests.integration.polled_members import Members
from tests.ottla.cli.conftest import Ottla

pytestmark = pytest.mark.level("ci")


@pytest.fixture(scope="module")
def cluster(shared_cluster: LocalCluster) -> LocalCluster:
    return shared_cluster


def _commit(cluster: LocalCluster, topic: str, group: str, offsets: dict[int, int]) -> None:
    async def run() -> None:
        async with Admin(cluster.bootstrap) as admin:
            await filled(cluster, admin, topic, partitions=2, records=20)
            await admin.alter_group_offsets(group, {(topic, number): offset for number, offset in offsets.items()})

    asyncio.run(run())


@pytest.mark.level("nightly")
def test_a_group_without_members_is_listed_described_moved_and_deleted(
    cluster: LocalCluster, ottla: Ottla, tmp_path: Path
) -> None:
    _commit(cluster, "bills", "invoice", {0: 4, 1: 10})
    assert "invoice" in ottla("groups list").out.splitlines()
    assert "invoice" in [each["group"] for each in ottla("groups list --state empty --json").facts]
    assert "invoice" not in ottla("groups list --state stable").out

    (facts,) = ottla("groups describe invoice --json").facts
    assert facts["state"] == "Empty"
    assert facts["lag"] == 6
    assert [each["lag"] for each in facts["partitions"]] == [6, 0]
    assert "its lag is 6 records" in facts["why"][0]
    shown = ottla("groups describe invoice").out
    assert "CURRENT-OFFSET" in shown
    assert "has no members" in shown
    assert "#MEMBERS" in ottla("groups describe invoice --state").out
    assert "#PARTITIONS" in ottla("groups describe invoice --members --verbose").out

    planned = ottla("groups reset-offsets invoice --topic bills:0 --shift-by -2")
    assert "OLD-OFFSET" in planned.out
    assert "no offset was changed" in planned.err
    (facts,) = ottla("groups describe invoice --json").facts
    assert facts["partitions"][0]["committed"] == 4

    saved = ottla("groups reset-offsets invoice --all-topics --to-current --export")
    assert saved.out == "bills,0,4\nbills,1,10\n"
    (tmp_path / "saved.csv").write_text(saved.out)
    moved = ottla("groups reset-offsets invoice --topic bills --to-earliest --execute --json")
    assert [each["after"] for each in moved.facts] == [0, 0]
    (facts,) = ottla("groups describe invoice --json").facts
    assert facts["lag"] == 20
    ottla(f"groups reset-offsets invoice --from-file {tmp_path / 'saved.csv'} --execute")
    (facts,) = ottla("groups describe invoice --json").facts
    assert [each["committed"] for each in facts["partitions"]] == [4, 10]
    past = ottla("groups reset-offsets invoice --topic bills --by-duration P1D --json").facts
    assert [each["after"] for each in past] == [0, 0]
    future = ottla("groups reset-offsets invoice --topic bills --to-datetime 2200-01-01T00:00:00 --json")
    assert [each["after"] for each in future.facts] == [10, 10]

    assert ottla("groups delete-offsets invoice --topic bills:1").out == "deleted bills-1\n"
    (facts,) = ottla("groups describe invoice --json").facts
    assert [each["partition"] for each in facts["partitions"]] == [0]
    assert ottla("groups delete invoice").out == "deleted invoice\n"
    gone = ottla("groups describe invoice")
    assert gone.code == 1
    assert "there is no group invoice (GROUP_ID_NOT_FOUND)" in gone.err


def test_a_deleted_group_names_its_topics_that_stay(cluster: LocalCluster, ottla: Ottla) -> None:
    for group in ("audit", "archive"):
        _commit(cluster, f"{group}-events", group, {0: 1, 1: 1})
        assert ottla(f"topics create {group}.dead-letters").code == 0
    assert (
        ottla("groups delete audit").out
        == "deleted audit\n  topic audit.dead-letters stays: dead letters always stay\n"
    )
    (result,) = ottla("groups delete archive --json").facts
    assert result["kept_topics"] == {"archive.dead-letters": "dead letters always stay"}


def test_a_group_with_a_member_is_not_moved_nor_deleted(cluster: LocalCluster, ottla: Ottla) -> None:
    _commit(cluster, "parcels", "shipping", {0: 10, 1: 10})

    async def run() -> None:
        async with Consumer(cluster.bootstrap, group_id="shipping", client_id="van") as consumer:
            await consumer.subscribe("parcels")
            while not consumer.assignment:
                await consumer.poll(0.2)
            (facts,) = (await asyncio.to_thread(ottla, "groups describe shipping --json")).facts
            assert facts["state"] == "Stable"
            assert [each["client_id"] for each in facts["members"]] == ["van"]
            assert facts["members"][0]["partitions"] == 2
            assert facts["why"] == ["The group has no lag."]
            shown = await asyncio.to_thread(ottla, "groups describe shipping --members --verbose")
            assert "parcels(0,1)" in shown.out
            refused = await asyncio.to_thread(
                ottla, "groups reset-offsets shipping --topic parcels --to-latest --execute"
            )
            assert refused.code == 1
            assert "group shipping is Stable" in refused.err
            refused = await asyncio.to_thread(ottla, "groups delete shipping")
            assert refused.code == 1
            assert "NON_EMPTY_GROUP" in refused.err
            refused = await asyncio.to_thread(ottla, "groups delete-offsets shipping --topic parcels")
            assert "GROUP_SUBSCRIBED_TO_TOPIC" in refused.err

    asyncio.run(run())


@pytest.mark.level("nightly")
def test_a_group_of_both_protocols_is_described(cluster: LocalCluster, ottla: Ottla) -> None:
    _commit(cluster, "letters", "post", {0: 10, 1: 4})
    members = Members(",".join(str(node.kafka) for node in cluster.nodes), "post")

    try:
        members.join("letters", **{"client.id": "van", "group.protocol": "classic"})
        members.join("letters", **{"client.id": "bike"})
        members.poll_until(lambda: members.assignment_sizes() == [1, 1])
        (facts,) = ottla("groups describe post --json").facts
        assert (facts["type"], facts["state"], facts["assignor"]) == ("consumer", "Stable", "uniform")
        assert facts["epoch"] == facts["assignment_epoch"] > 0
        told = {each["client_id"]: each for each in facts["members"]}
        assert (told["van"]["protocol"], told["bike"]["protocol"]) == ("classic", "consumer")
        owned = sorted(told["van"]["assignment"] + told["bike"]["assignment"])
        assert owned == ["letters-0", "letters-1"]
        assert all(each["assignment"] == each["target"] for each in told.values())
        assert {each["epoch"] for each in told.values()} == {facts["epoch"]}
        shown = ottla("groups describe post --members --verbose")
        assert all(each in shown.out for each in ("PROTOCOL", "EPOCH", "TARGET", "letters(0)"))
        assert "TARGET-EPOCH" in ottla("groups describe post --state").out
    finally:
        members.close()


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ("groups describe", "specify at least one group, or use --all-groups"),
        ("groups reset-offsets g --topic t", "exactly one of --to-earliest"),
        ("groups reset-offsets g --topic t --to-latest --to-earliest", "exactly one of"),
        ("groups reset-offsets g --to-latest", "name topics with --topic"),
        ("groups reset-offsets g --topic t:x --to-latest", "is invalid; write orders"),
        ("groups reset-offsets g --topic t --by-duration 3h", "ISO 8601"),
    ],
)
def test_wrong_usage_is_told(ottla: Ottla, line: str, says: str) -> None:
    done = ottla(line)
    assert done.code == 2
    assert says in done.err
