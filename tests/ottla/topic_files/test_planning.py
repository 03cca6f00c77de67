"""Which differences need a confirmation, and which ones are only created."""

import pytest

from ottla.kraft.metadata.acls import Acl, AclFields, ResourceKind
from ottla.topic_files.model import ClusterSnapshot, TopicFile
from ottla.topic_files.parsing import parse
from ottla.topic_files.planning import NO_AUTHORIZER, creations, plan
from tests.ottla.topic_files.described_topic import described


def acl(text: str) -> Acl:
    """Return the ACL of words such as `deny User:eve topic-prefix pay`."""
    permission, principal, key, name = text.split()
    value = "true" if key == "cluster" else f'"{name}"'
    table = f'[[acls]]\nprincipal = "{principal}"\n{key} = {value}\n{permission} = ["read"]'
    return parse(table, "t.toml").acls[0]


def with_acls(*texts: str) -> ClusterSnapshot:
    acls = [AclFields._make(pattern + entry) for pattern, entry in map(acl, texts)]
    return ClusterSnapshot(acls=acls, names={ResourceKind.TOPIC: ["payments"], ResourceKind.GROUP: ["billing"]})


@pytest.mark.parametrize(
    ("key", "safer", "riskier"),
    [
        ("retention.ms", "2000", "1000"),
        ("retention.ms", "-1", "9999999999"),
        ("retention.bytes", "-5", "0"),
        ("delete.retention.ms", "2", "1"),
        ("min.compaction.lag.ms", "2", "1"),
        ("max.compaction.lag.ms", "2", "1"),
        ("min.insync.replicas", "3", "2"),
        ("unclean.leader.election.enable", "false", "true"),
        ("flush.policy", "sync", "os"),
    ],
)
def test_only_the_risky_direction_needs_a_confirmation(key: str, safer: str, riskier: str) -> None:
    for old, new in ((safer, riskier), (riskier, safer)):
        for topic in (described({key: old}), described(None, **{key: old})):
            (difference,) = plan(TopicFile({"t": {key: new}}), ClusterSnapshot({"t": topic})).differences
            assert (difference.old, difference.new, bool(difference.risk)) == (old, new, new == riskier)


@pytest.mark.parametrize(
    ("own", "key", "new", "is_risky"),
    [
        ({"cleanup.policy": "compact"}, "cleanup.policy", "delete", True),
        ({}, "cleanup.policy", "compact,delete", True),
        ({"cleanup.policy": "delete,compact"}, "cleanup.policy", "compact,delete", False),
        ({"remote.storage.enable": "true"}, "remote.storage.enable", "false", True),
        ({"flush.policy": "os", "flush.messages": "1"}, "flush.messages", str(2**63 - 1), True),
        ({"flush.messages": "1"}, "flush.policy", "os", False),
        ({}, "partitions", "4", True),
        ({}, "compression.type", "lz4", False),
    ],
)
def test_other_changes(own: dict[str, str], key: str, new: str, is_risky: bool) -> None:
    (difference,) = plan(TopicFile({"t": {key: new}}), ClusterSnapshot({"t": described(own)})).differences
    assert (bool(difference.risk), difference.error) == (is_risky, "")
    assert not creations([difference])


def test_what_the_file_does_not_name_is_no_difference() -> None:
    cluster = with_acls("allow User:a topic x")
    cluster.topics = {"t": described({"retention.ms": "1"}), "other": described()}
    file = TopicFile({"t": {"partitions": "3", "cleanup.policy": "delete"}})
    assert plan(file, cluster)[:2] == ([], [acl("allow User:a topic x")])


@pytest.mark.parametrize(
    ("existing", "new", "is_risky"),
    [
        ("", "allow User:a topic payments", True),
        ("", "allow User:a topic-prefix pay", True),
        ("", "allow User:a topic *", True),
        ("", "allow User:a group billing", True),
        ("", "allow User:a cluster -", True),
        ("", "allow User:a topic new", False),
        ("", "deny User:a topic-prefix new", False),
        ("", "deny User:a group payments", False),
        ("allow User:b topic-prefix payments", "allow User:a topic payments", False),
        ("allow User:b topic *", "allow User:a topic-prefix p", False),
        ("allow User:b topic pay", "allow User:a topic payments", True),
        ("allow User:b topic payments", "deny User:a topic payments", True),
    ],
)
def test_a_deny_and_a_first_acl_of_what_exists_need_a_confirmation(existing: str, new: str, is_risky: bool) -> None:
    (difference,) = plan(TopicFile({}, [acl(new)]), with_acls(*filter(None, [existing]))).differences
    assert bool(difference.risk) == is_risky


def test_an_allow_is_not_created_without_the_deny_that_limits_it() -> None:
    limited = ["allow User:* topic payroll", "allow User:eve topic *"]
    others = ["allow User:ann topic payroll", "allow User:eve topic orders", "allow User:eve group payroll"]
    file = TopicFile({}, [acl(text) for text in ("deny User:eve topic-prefix pay", *limited, *others)])
    created = creations(plan(file, with_acls("allow User:ann topic payments")).differences)
    assert {difference.subject for difference in created} == set(map(acl, others))


@pytest.mark.parametrize("waiting", ["deny User:eve topic-prefix pay", "allow User:ann topic-prefix pay"])
def test_a_topic_is_not_created_without_an_acl_that_needs_a_confirmation(waiting: str) -> None:
    payroll, orders = creations(plan(TopicFile({"payroll": {}, "orders": {}}, [acl(waiting)]), with_acls()).differences)
    assert "topic 'payroll' cannot be created without the ACL" in payroll.error
    assert orders.error == ""


def test_denials_come_first_and_topics_last() -> None:
    acls = [acl("allow User:* topic a"), acl("deny User:eve topic z")]
    differences = plan(TopicFile({"a": {}}, acls), with_acls()).differences
    assert [difference.subject for difference in differences] == [acls[1], acls[0], "a"]


def test_a_cluster_without_an_authorizer_gets_only_the_topics() -> None:
    differences = plan(TopicFile({"a": {}}, [acl("allow User:* topic a")]), ClusterSnapshot()).differences
    assert [difference.error for difference in differences] == [NO_AUTHORIZER, ""]
    assert creations(differences) == differences[1:]
