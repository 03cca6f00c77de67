"""The commands that show and limit what a cluster keeps."""

import pytest

from ottla.cli.idle_groups import selected_groups
from ottla.sync import Admin
from ottla.v1.groups_pb2 import ListedGroup


def test_only_groups_without_members_are_selected_and_an_unknown_age_is_not_old():
    groups = [
        ListedGroup(group_id="test-old", state="Empty", idle_since_ms=10),
        ListedGroup(group_id="test-new", state="Empty", idle_since_ms=30),
        ListedGroup(group_id="test-share", state="Empty"),
        ListedGroup(group_id="test-busy", state="Stable"),
        ListedGroup(group_id="billing", state="Empty", idle_since_ms=10),
    ]

    def names(prefix, before_ms):
        return [group.group_id for group in selected_groups(groups, prefix, before_ms)]

    assert names("test-", None) == ["test-old", "test-new", "test-share"]
    assert names("", 20) == ["test-old", "billing"]
    assert names("test-", 20) == ["test-old"]


@pytest.mark.level("ci")
def test_the_commands_say_what_is_kept_and_change_it(ottla, cluster):
    assert "Ottla's defaults" in ottla("cluster describe").out
    created = ottla("topics create orders")
    assert "keeps all records" in created.err
    assert ottla(created.err.split("`")[1].removeprefix("ottla ")).code == 0
    assert not ottla("topics create clicks --config retention.bytes=1000").err
    assert not ottla("topics create seats --config cleanup.policy=compact").err

    with Admin(cluster.bootstrap) as admin:
        for group in ("test-1", "test-2", "billing"):
            admin.alter_group_offsets(group, {("orders", 0): 0})
    assert ottla("groups delete --idle-for 30d").out == "no group matches\n"
    assert ottla("groups delete --idle-for 30").code == ottla("groups delete --prefix", "").code == 2
    listed = ottla("groups delete --prefix test- --idle-for 1ms")
    assert listed.code == 1
    assert "test-2: 1 offset, idle for 0.0 days" in listed.err
    assert "reads everything again" in listed.err
    assert ottla("groups delete --prefix test- --yes").out == "deleted test-1\ndeleted test-2\n"
    assert ottla("groups list").out == "billing\n"

    assert ottla("cluster configs --set cluster.defaults=kafka").code == 0
    assert ottla("cluster describe --json").facts["defaults"] == "kafka"
    assert not ottla("topics create weekly").err
    assert ottla(ottla("cluster describe").out.split("`")[1].removeprefix("ottla ")).code == 0
    assert ottla("topics create forever --json").facts["keeps_everything"]
    assert "inherit" not in ottla("cluster describe").err
    assert ottla("cluster configs --set log.retention.ms=86400000").code == 0
    assert "2 topics inherit a retention" in ottla("cluster describe").err
