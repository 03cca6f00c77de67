"""Operator commands: moves, elections, settings. Each reports its change as JSON."""

from typing import Any

import pytest
from typer.testing import CliRunner

from ottla.cli.main.program import app
from ottla.local.cluster import LocalCluster
from tests.ottla.cli.conftest import Ottla

pytestmark = pytest.mark.level("ci")


def _partition(ottla: Ottla, topic: str, number: int = 0) -> dict[str, Any]:
    found: dict[str, Any] = ottla(f"topics describe {topic} --json").facts[0]["partitions"][number]
    return found


def test_a_partition_moves_and_the_move_can_be_waited_for(ottla: Ottla) -> None:
    ottla("topics create moving --replica-assignment 1:2:3")
    moved = ottla("topics reassign moving --partition 0 --replicas 4,2,3 --wait --json")
    assert (moved.code, moved.facts) == (0, [{"topic": "moving", "partition": 0, "replicas": [4, 2, 3], "error": None}])
    assert _partition(ottla, "moving")["replicas"] == [4, 2, 3]
    assert ottla("topics reassignments --json").facts == []


def test_a_move_that_cannot_end_is_listed_and_cancelled(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create stuck --replica-assignment 1:2:3")
    cluster.pause(4)
    try:
        ottla("topics reassign stuck --partition 0 --replicas 4,2,3")
        listed = ottla("topics reassignments --json").facts
        assert [(row["topic"], row["adding"], row["removing"]) for row in listed] == [("stuck", [4], [1])]
        assert listed[0]["caught_up"] == []
        assert "0 of 1" in ottla("topics reassignments").out
        for planned in ("--move-off 1", "--replication-factor 3"):
            assert "nothing to move" in ottla(f"topics reassign stuck {planned}").out
        assert "cancelled" in ottla("topics reassign stuck --partition 0 --cancel").out
    finally:
        cluster.resume(4)
    assert set(_partition(ottla, "stuck")["replicas"]) == {1, 2, 3}
    again = ottla("topics reassign stuck --partition 0 --cancel")
    assert again.code == 1
    assert "no reassignment to cancel" in again.err


def test_every_replica_moves_off_a_node(ottla: Ottla) -> None:
    ottla("topics create leaving --replica-assignment 1:2,2:1,3:4")
    moved = ottla("topics reassign leaving --move-off 1 --wait --json").facts
    assert {row["partition"] for row in moved} == {0, 1}
    assert all(1 not in row["replicas"] for row in moved)
    assert "nothing to move" in ottla("topics reassign leaving --move-off 1").out
    unknown = ottla("topics reassign --move-off 9")
    assert unknown.code == 1
    assert "there is no node 9" in unknown.err


@pytest.mark.level("nightly")
def test_topics_of_a_cluster_that_grew_get_their_replicas(ottla: Ottla) -> None:
    """Like a cluster that began as one node: running each recommended command makes its advice disappear."""
    before = ottla("cluster describe --json").facts["advice"]
    ottla("topics create grown --replica-assignment 2,4")
    ottla("cluster configs --set default.replication.factor=1")
    try:
        first, second = ottla("cluster describe --json").facts["advice"]
        assert "`ottla cluster configs --set default.replication.factor=3 --set min.in" in first
        assert "`ottla topics reassign --replication-factor 3 --wait`" in second
        assert second in ottla("cluster describe").err
        ottla("cluster configs --set default.replication.factor=3 --set min.insync.replicas=2")
        assert ottla("cluster describe --json").facts["advice"] == [second]
        assert ottla("topics reassign --replication-factor 3 --wait").code == 0
        assert ottla("cluster describe --json").facts["advice"] == []
        for number, leader in enumerate((2, 4)):
            now = _partition(ottla, "grown", number)
            assert (now["replicas"][0], len(now["replicas"]), len(now["isr"])) == (leader, 3, 3)
        fewer = ottla("topics reassign grown --replication-factor 2 --wait --json").facts
        assert [len(row["replicas"]) for row in fewer] == [2, 2]
    finally:
        ottla("cluster configs --set default.replication.factor=3")
    assert before == [] or "--replication-factor 3" in before[0]
    impossible = ottla("topics reassign grown --replication-factor 5")
    assert impossible.code == 1
    assert "cannot have 5 replicas: 4 brokers are alive" in impossible.err


@pytest.mark.parametrize(
    "line",
    [
        "topics reassign orders",
        "topics reassign orders --partition 0",
        "topics reassign orders --partition 0 --replicas 1,2 --cancel",
        "topics reassign orders --partition 0 --replicas one",
        "topics reassign --move-off 1 --cancel",
        "topics reassign --move-off 1 --replication-factor 3",
        "topics reassign --replication-factor 0",
        "topics elect orders:first",
        "cluster configs --set retention",
        "consume orders --format %q",
        "consume orders --format 100%",
        "consume orders -n 0",
    ],
)
def test_wrong_usage_exits_with_2_and_a_message(line: str) -> None:
    done = CliRunner().invoke(app, line.split())
    assert done.exit_code == 2
    assert "Invalid value" in done.stderr


def test_unknown_brokers_and_partitions_are_refused_by_name(ottla: Ottla) -> None:
    ottla("topics create known --replica-assignment 1:2")
    for words, said in (
        ("known --partition 0 --replicas 1,9", "9"),
        ("known --partition 7 --replicas 1,2", "7"),
        ("nowhere --partition 0 --replicas 1,2", "nowhere"),
    ):
        done = ottla(f"topics reassign {words}")
        assert done.code == 1
        assert said in done.err


def test_preferred_leaders_are_elected_at_once(ottla: Ottla) -> None:
    ottla("cluster configs --set auto.leader.rebalance.enable=false")
    try:
        ottla("topics create preferred --replica-assignment 2:3")
        ottla("topics reassign preferred --partition 0 --replicas 3,2 --wait")
        assert _partition(ottla, "preferred")["leader"] == 2
        elected = ottla("topics elect preferred --json")
        assert (elected.code, [(row["leader"], row["result"]) for row in elected.facts]) == (0, [(3, "elected")])
        again = ottla("topics elect preferred:0 --json")
        assert (again.code, again.facts[0]["result"]) == (0, "not needed")
        assert "no partition needs" in ottla("topics elect preferred").out
    finally:
        ottla("cluster configs --unset auto.leader.rebalance.enable")


@pytest.mark.level("nightly")
def test_an_unclean_election_needs_confirmation(ottla: Ottla, cluster: LocalCluster) -> None:
    """Node 4, the only in-sync replica, dies. Node 3 is out of sync, and may lead only if an operator confirms."""
    ottla("topics create risky --replica-assignment 4:3 --config min.insync.replicas=1")
    cluster.stop(3)
    cluster.kill(4)
    ottla("local start 3")
    assert "risky" in ottla("topics describe --unavailable").out
    refused = ottla("topics elect risky --unclean")
    assert refused.code == 1
    assert "risky-0" in refused.err
    assert "--yes" in refused.err
    elected = ottla("topics elect risky:0 --unclean --yes --json")
    assert (elected.code, elected.facts[0]["leader"]) == (0, 3)
    ottla("local start 4")


def test_settings_of_all_brokers_and_of_one(ottla: Ottla) -> None:
    def source(line: str, key: str) -> tuple[str, str]:
        rows = ottla(f"cluster configs {line} --json").facts
        return next((row["value"], row["source"]) for row in rows if row["name"] == key)

    key = "log.retention.ms"
    changed = ottla(f"cluster configs --set {key}=5000000 --json").facts
    assert changed == {"broker": None, "set": {key: "5000000"}, "unset": []}
    assert source("--broker 2", key) == ("5000000", "cluster")
    ottla(f"cluster configs --broker 2 --set {key}=6000000")
    assert source("--broker 2", key) == ("6000000", "broker")
    assert source("--broker 1", key) == ("5000000", "cluster")
    ottla(f"cluster configs --broker 2 --unset {key}")
    assert f"unset {key} for all brokers" in ottla(f"cluster configs --unset {key}").out
    assert source("", key)[1] == "default"


@pytest.mark.parametrize("option", ["", *(f"--broker {broker}" for broker in (1, 2, 3, 4))])
def test_a_broker_is_asked_itself_what_its_file_says(ottla: Ottla, option: str) -> None:
    rows = ottla(f"cluster configs {option} --json").facts
    found = next(row for row in rows if row["name"] == "log.roll.ms")
    assert found == {"name": "log.roll.ms", "value": "86400000", "source": "static"}


def test_wrong_settings_are_refused_by_name(ottla: Ottla) -> None:
    for words, said in (
        ("--set log.retension.ms=1", "did you mean 'log.retention.ms'"),
        ("--set log.retention.ms=soon", "soon"),
        ("--broker 9", "broker 9"),
        ("--broker 1 --set num.partitions=2", "whole cluster"),
    ):
        done = ottla(f"cluster configs {words}")
        assert done.code == 1, done
        assert said in done.err


def test_the_metadata_level_is_raised_and_never_lowered(ottla: Ottla) -> None:
    now = ottla("cluster describe --json").facts["metadata_level"]
    assert ottla(f"cluster raise-level {now} --json").facts == {"metadata_level": now, "lost_rights": []}
    for level, said in ((now - 1, "cannot be lowered"), (99, "upgrade all nodes first")):
        done = ottla(f"cluster raise-level {level}")
        assert done.code == 1, done
        assert said in done.err


def test_every_change_can_print_json(ottla: Ottla, cluster: LocalCluster) -> None:
    created = ottla("topics create facts --partitions 1 --json").facts
    assert (created["topic"], created["created"], created["partitions"]) == ("facts", True, 1)
    altered = ottla("topics alter facts --partitions 2 --config retention.ms=5 --json").facts
    assert altered == {"topic": "facts", "partitions": 2, "set": {"retention.ms": "5"}, "unset": []}
    changed = ottla("topics configs facts --set retention.ms=7 --unset segment.ms --json").facts
    assert changed == {"topic": "facts", "set": {"retention.ms": "7"}, "unset": ["segment.ms"]}
    configs = {each["name"]: each["value"] for each in ottla("topics configs facts --json").facts}
    assert configs["retention.ms"] == "7"
    assert ottla("topics delete facts --json").facts == {"topic": "facts", "deleted": True}
    assert ottla("topics delete facts --if-exists --json").facts["deleted"] is False
    assert ottla("quorum transfer 2 --json").facts == {"leader_id": 2}
    paused = ottla("local pause 3 --json").facts
    assert (paused["node_id"], paused["state"]) == (3, "paused")
    assert ottla("local resume 3 --json").facts["pid"] == paused["pid"]
    up = ottla("local up --json").facts
    assert up["bootstrap"] == cluster.bootstrap
    assert [node["node_id"] for node in up["nodes"]] == [1, 2, 3, 4]


def test_help_tells_the_exit_codes() -> None:
    said = CliRunner().invoke(app, ["--help"]).stdout
    assert "Exit codes" in said


def test_help_groups_the_commands_and_begins_with_the_common_ones() -> None:
    said = CliRunner().invoke(app, ["--help"]).stdout
    words = ["Common commands", " topics ", " produce ", " consume ", "Run nodes", " server ", "Security", " acls "]
    assert sorted(words, key=said.index) == words


@pytest.mark.level("nightly")
def test_a_paused_node_can_be_stopped(ottla: Ottla) -> None:
    ottla("local pause 3")
    assert ottla("local stop 3").code == 0
    assert ottla("local start 3").code == 0


def test_a_line_without_its_key_is_named_with_what_was_sent(ottla: Ottla) -> None:
    ottla("topics create lines --partitions 1")
    done = ottla("produce lines -k :", stdin="a:1\nb:2\nno key\nc:3\n")
    assert done.code == 1
    assert "line 3: 'no key' has no key separator ':'" in done.err
    assert "Everything up to line 2 is stored, and no later line" in done.err
    assert ottla("consume lines --from-beginning -e").out == "1\n2\n"


def test_the_error_for_a_non_member_lists_the_members(ottla: Ottla) -> None:
    done = ottla("quorum remove 9")
    assert done.code == 1
    assert "node 9 is not a member of the metadata quorum, 1, 2, 3, 4 are" in done.err


def test_the_table_of_nodes_fits_a_terminal(
    ottla: Ottla, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    said = ottla("local status").out
    assert len(said.splitlines()) == 5
    assert cluster.nodes[0].kafka in said.splitlines()[1]
