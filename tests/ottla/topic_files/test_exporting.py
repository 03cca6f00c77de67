"""An export loses nothing silently."""

import pytest

from ottla.kraft.metadata.acls import AclFields, Operation, PatternType, Permission, ResourceKind
from ottla.kraft.metadata.client_quotas import entity
from ottla.topic_files.exporting import export
from ottla.topic_files.formatting import to_toml
from ottla.topic_files.model import ClusterSnapshot, TopicFileError
from ottla.topic_files.parsing import parse
from tests.ottla.topic_files.described_topic import described

READER = AclFields(ResourceKind.TOPIC, PatternType.LITERAL, "t", "User:a", "*", Operation.READ, Permission.ALLOW)
SHAPE = {"partitions": "3", "replicas": "3"}


def test_defaults_stay_if_they_decide_which_records_exist_or_are_stronger() -> None:
    topic = described(
        {"segment.ms": "604800000"},
        retention_ms="-1",
        cleanup_policy="compact",
        min_insync_replicas="3",
        compression_type="lz4",
        setting_of_another_broker="1",
    )
    file, notes = export(ClusterSnapshot({"t": topic}))
    kept = {"segment.ms": "604800000", "retention.ms": "-1", "cleanup.policy": "compact", "min.insync.replicas": "3"}
    assert (file.topics, notes) == ({"t": SHAPE | kept}, [])


def test_notes_name_what_the_file_lacks() -> None:
    own = {
        "confluent.placement": "x",
        "leader.replication.throttled.replicas": "*",
        "max.message.bytes": str(2**31 - 1),
    }
    cluster = ClusterSnapshot(
        {"a": described(own, min_insync_replicas="1"), "b": described(min_insync_replicas="1")},
        acls=[READER._replace(principal="Group:admins")],
        quotas={entity({"ip": "host"}): {"connection_creation_rate": 1.0}},
        users=["ben", "ann\n[[acls]]"],
        hidden_topics=["secret"],
    )
    file, notes = export(cluster)
    weekly = SHAPE | {"retention.ms": "604800000"}
    assert file.topics == {"a": weekly | {"max.message.bytes": str(2**31 - 1)}, "b": weekly}
    for note, words in zip(
        notes,
        (
            "TOPICS MAY BE MISSING",
            "min.insync.replicas=1 is weaker than Ottla's, and is left out. Topics: all.",
            "confluent.placement=x is left out, because Ottla would refuse it",
            "belongs to a reassignment. Topics: a.",
            "is above Ottla's limit",
            "An ALLOW for 'Group:admins' on 't' is left out",
            "The quota connection_creation_rate of ip host is left out",
            "Passwords cannot be read",
        ),
        strict=True,
    ):
        assert words in note
    parsed = parse(to_toml(file, notes), "t.toml")
    assert (parsed.topics, parsed.acls, parsed.quotas) == (file.topics, [], {})


@pytest.mark.parametrize("key", ["cleanup.policy", "max.message.bytes", "retention.ms"])
def test_a_refused_setting_that_decides_which_records_exist_stops_the_file(key: str) -> None:
    file, (note,) = export(ClusterSnapshot({"t": described({key: "-7"})}))
    assert note.startswith("CHANGE THIS SETTING")
    with pytest.raises(TopicFileError, match=rf"t.toml:\d+: {key}='-7'"):
        parse(to_toml(file, [note]), "t.toml")


@pytest.mark.parametrize(
    "denial",
    [READER._replace(host="10.0.0.0/8"), READER._replace(principal="Group:guests"), READER._replace(operation=99)],
)
def test_a_deny_that_cannot_be_expressed_fails_the_export(denial: AclFields) -> None:
    with pytest.raises(TopicFileError, match="Ottla cannot express the DENY"):
        export(ClusterSnapshot(acls=[READER, denial._replace(permission=Permission.DENY)]))
