"""The encoding of metadata records, also between neighbouring releases."""

from typing import Any
from uuid import UUID

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.kraft.metadata import records as r
from ottla.kraft.metadata.acls import Acl
from ottla.kraft.metadata.errors import UnreadableMetadataError
from ottla.kraft.metadata.remote_log import ManifestEntry, ObjectChain, RemoteLog
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism

TOPIC = UUID(int=7)
TOPIC_RECORD: r.Record = r.Topic(name="orders", topic_id=TOPIC)
KINDS: list[Any] = [
    r.FeatureLevel,
    r.ClusterId,
    r.RegisterBroker,
    r.UnregisterBroker,
    r.BrokerChange,
    r.Topic,
    r.TopicGrowth,
    r.RemoveTopic,
    r.RetryLogClosure,
    r.PartitionRecord,
    r.PartitionChange,
    r.Config,
    r.ProducerIds,
    r.ClientQuota,
    r.UncleanElections,
    r.AccessControlEntry,
    r.RemoveAccessControlEntry,
    r.UserScramCredential,
    r.RemoveUserScramCredential,
    r.DecoyKey,
    r.RemoteLogRecord,
    r.LastRestorePoint,
    r.RestoreState,
    r.ReplicationChosen,
    r.GroupControl,
]
ids = st.integers(0, 2**31 - 1)
sets = st.lists(ids, unique=True, max_size=4).map(tuple)
entries = st.builds(ManifestEntry, st.text(max_size=9), *[st.integers(-1, 2**62)] * 7)
chains = st.builds(ObjectChain, st.text(max_size=9), st.text(max_size=9), ids, ids, entries, entries, ids)
VALUES = {
    RemoteLog: st.builds(RemoteLog, start_offset=ids, chains=st.lists(chains, max_size=2).map(tuple)),
    tuple[str, ...]: st.lists(st.text(max_size=9), max_size=2).map(tuple),
    tuple[tuple[str, int, int], ...]: st.lists(st.tuples(st.text(max_size=9), ids, ids), max_size=2).map(tuple),
    int: st.integers(-1, 2**62),
    str: st.text(max_size=20),
    bool: st.booleans(),
    UUID: st.uuids(),
    tuple[int, ...]: sets,
    tuple[tuple[int, int], ...]: st.lists(st.tuples(ids, ids), max_size=2).map(tuple),
    tuple[tuple[int, int], ...] | None: st.none() | st.lists(st.tuples(ids, ids), max_size=2).map(tuple),
    dict[str, r.BrokerEndpoint]: st.dictionaries(
        st.text(max_size=5), st.builds(r.BrokerEndpoint, st.text(max_size=9), st.integers(0, 65535))
    ),
    r.ResourceType: st.sampled_from(r.ResourceType),
    bool | None: st.none() | st.booleans(),
    tuple[r.TermStart, ...]: st.lists(
        st.builds(r.TermStart, st.binary(max_size=8), st.integers(0, 2**62)), max_size=2
    ).map(tuple),
    int | None: st.none() | st.integers(-1, 2**62),
    r.QuotaEntity: st.lists(
        st.builds(r.QuotaPart, st.text(max_size=9), st.none() | st.text(max_size=9)), max_size=2
    ).map(tuple),
    r.CoordinatorEpoch | None: st.none() | st.builds(r.CoordinatorEpoch, ids, ids, ids, ids),
    r.GroupPause | None: st.none() | st.builds(r.GroupPause, st.text(max_size=9), ids, st.none() | ids),
    tuple[r.PartitionEnd, ...]: st.lists(st.builds(r.PartitionEnd, st.uuids(), ids, ids, ids), max_size=2).map(tuple),
    float | None: st.none() | st.floats(1, 2**53),
    str | None: st.none() | st.text(max_size=20),
    tuple[int, ...] | None: st.none() | sets,
    bytes: st.binary(max_size=8),
    Acl: st.from_type(Acl),
    ScramMechanism: st.sampled_from(ScramMechanism),
    ScramCredential: st.just(ScramCredential(salt=b"a", stored_key=b"b", server_key=b"c", iterations=4096)),
}


def any_record() -> st.SearchStrategy[Any]:
    kinds = [
        st.builds(kind, **{field.name: VALUES[field.type] for field in msgspec.structs.fields(kind)}) for kind in KINDS
    ]
    strategy: st.SearchStrategy[Any] = st.one_of(kinds)
    return strategy


@given(st.lists(any_record(), max_size=5))
def test_decoding_restores_the_records(batch: list[r.Record]) -> None:
    assert r.decode(r.encode(batch, 1)) == batch


def test_all_record_types_are_tested_here() -> None:
    assert set(r.Record.__args__) == set(KINDS)


def test_the_names_of_record_types_never_change() -> None:
    assert {kind.__struct_config__.tag: kind.__name__ for kind in KINDS} == {
        "level": "FeatureLevel",
        "cluster": "ClusterId",
        "register_broker": "RegisterBroker",
        "unregister_broker": "UnregisterBroker",
        "broker_change": "BrokerChange",
        "topic": "Topic",
        "topic_growth": "TopicGrowth",
        "remove_topic": "RemoveTopic",
        "retry_log_closure": "RetryLogClosure",
        "partition": "PartitionRecord",
        "partition_change": "PartitionChange",
        "config": "Config",
        "producer_ids": "ProducerIds",
        "client_quota": "ClientQuota",
        "unclean_elections": "UncleanElections",
        "access_control_entry": "AccessControlEntry",
        "remove_access_control_entry": "RemoveAccessControlEntry",
        "user_scram_credential": "UserScramCredential",
        "remove_user_scram_credential": "RemoveUserScramCredential",
        "decoy_key": "DecoyKey",
        "remote_log": "RemoteLogRecord",
        "restore_point": "LastRestorePoint",
        "restore": "RestoreState",
        "replication_chosen": "ReplicationChosen",
        "group_control": "GroupControl",
    }


def test_a_log_of_the_first_release_can_be_read() -> None:
    """These bytes were written at level 1. If this test fails, nodes cannot read existing logs any more."""
    written = bytes.fromhex(
        "92019183a46b696e64a5746f706963a46e616d65a66f7264657273a8746f7069635f6964d92430303030303030302d303030302d"
        "303030302d303030302d303030303030303030303037"
    )
    assert r.decode(written) == [TOPIC_RECORD]
    assert r.encode([TOPIC_RECORD], 1) == written


def raw(level: int, *records: dict[str, Any]) -> bytes:
    return msgspec.msgpack.encode((level, records))


def test_a_field_of_a_later_release_is_ignored() -> None:
    later = {"kind": "topic", "name": "orders", "topic_id": str(TOPIC), "colour": "blue"}
    assert r.decode(raw(1, later)) == [TOPIC_RECORD]


def test_a_field_that_is_missing_in_an_earlier_release_gets_its_default() -> None:
    earlier = {"kind": "partition", "topic_id": str(TOPIC), "partition": 0}
    decoded = r.decode(raw(1, {**earlier, "replicas": [1, 2], "isr": [1]}))
    assert decoded == [r.PartitionRecord(topic_id=TOPIC, partition=0, replicas=(1, 2), isr=(1,), elr=())]


def test_the_error_for_an_unknown_record_type_names_the_metadata_level() -> None:
    data = raw(10, {"kind": "topic", "name": "orders", "topic_id": str(TOPIC)}, {"kind": "acl"})
    with pytest.raises(UnreadableMetadataError, match=r"record 1 .*level 10.*acl.*levels 8 to 9"):
        r.decode(data)


def test_truncated_bytes_raise_an_error() -> None:
    whole = r.encode([TOPIC_RECORD, TOPIC_RECORD], 1)
    for length in range(len(whole)):
        with pytest.raises(UnreadableMetadataError):
            r.decode(whole[:length])


def test_a_cluster_without_a_metadata_level_uses_the_lowest() -> None:
    assert r.encode([], 0) == r.encode([], r.MIN_METADATA_LEVEL)
