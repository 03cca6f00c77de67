"""What changes in the metadata when a cluster is raised to the lowest level. Pure.

These records are in the same log entry as the new level, so a crash leaves both or neither.
"""

from collections.abc import Iterator, Mapping

import msgspec

from ottla.migrations.findings import merged
from ottla.migrations.group_topics import TopicNames, new_topic_names
from ottla.migrations.old_metadata import TOPIC_CONFIG, OldMetadata, PlainRecord

_CLUSTER_CONFIG = (2, "")
_TOPIC_ACL, _LITERAL, _PREFIXED = 2, 3, 4
_CHAIN_END = 3
_TIERING_KEYS = {"remote.storage.enable", "local.retention.ms", "local.retention.bytes"}


def records_for_raise(snapshot: bytes, static: Mapping[str, str], names: TopicNames, findings: bytes) -> bytes:
    """Return the batch that converts the metadata in a snapshot. `static` has the controller's own settings."""
    old, found = OldMetadata([snapshot]), merged([findings])
    records = list(_small_offsets_segments(old, static))
    for name, new in new_topic_names(old, names, found.groups).items():
        records += (*_renamed_topic(old, name, new), *_copied_acls(old, name, new))
        if name.endswith(".dead-letters"):
            records += _copied_acls(old, *(each.removesuffix("dead-letters") + "replies" for each in (name, new)))
    if old.level == 3:
        records += (*_freed_offsets(old, found.local_starts), *_complete_restore_point(old))
    return msgspec.msgpack.encode((old.level, records))


def _config(topic: str, key: str, value: str) -> PlainRecord:
    return {"kind": "config", "resource_type": TOPIC_CONFIG, "name": topic, "key": key, "value": value}


def _small_offsets_segments(old: OldMetadata, static: Mapping[str, str]) -> Iterator[PlainRecord]:
    """Below level 7, `__consumer_offsets` was created with segments of 100 MiB. A size that was chosen stays."""
    size = old.configs[TOPIC_CONFIG, "__consumer_offsets"].get("segment.bytes")
    has_old_size = old.level < 7 and size == str(100 << 20)
    if has_old_size and "offsets.topic.segment.bytes" not in {*static, *old.configs[_CLUSTER_CONFIG]}:
        yield _config("__consumer_offsets", "segment.bytes", str(1 << 20))


def _renamed_topic(old: OldMetadata, name: str, new: str) -> Iterator[PlainRecord]:
    """Nodes know a log by its topic's id, so they keep it if the same batch removes and creates that id."""
    yield {"kind": "remove_topic", "topic_id": old.topic_ids[name]}
    yield {"kind": "topic", "name": new, "topic_id": old.topic_ids[name]}
    yield from old.records("partition", name)
    yield from (_config(new, key, value) for key, value in old.configs[TOPIC_CONFIG, name].items())


def _copied_acls(old: OldMetadata, name: str, new: str) -> Iterator[PlainRecord]:
    """Whoever was allowed or denied something under a topic's old name is so under the new one."""
    acls = [record["acl"] for record in old.records("access_control_entry")]
    pattern = [_TOPIC_ACL, _LITERAL, new]
    for (kind, pattern_type, text), entry in list(acls):
        had, has = (topic.startswith(text) if pattern_type == _PREFIXED else topic == text for topic in (name, new))
        if kind == _TOPIC_ACL and had and not has and [pattern, entry] not in acls:
            acls.append([pattern, entry])
            yield {"kind": "access_control_entry", "acl": acls[-1]}


def uploaded_logs(old: OldMetadata) -> Iterator[tuple[str, PlainRecord]]:
    """Yield `topic-partition` and the `remote_log` record of each log of level 3 that has objects."""
    for topic in old.topic_ids if old.level == 3 else ():
        records = (record for record in old.records("remote_log", topic) if record["log"].get("chains"))
        yield from ((f"{topic}-{record['partition']}", record) for record in records)


def _freed_offsets(old: OldMetadata, local_starts: Mapping[str, int]) -> Iterator[PlainRecord]:
    """Level 3 did not note which records had left the disks, so the store that has their only copy could be unset.

    The logs on the disks tell it. All uploaded records count as freed if no node has reported their log, if they were
    restored, or if their topic has a setting of tiered storage: a replica may still have files that it has given up.
    """
    for name, record in uploaded_logs(old):
        log, freed_offset = record["log"], record["log"]["chains"][-1][_CHAIN_END]
        if _TIERING_KEYS.isdisjoint(old.configs[TOPIC_CONFIG, name.rpartition("-")[0]]) and not log.get("restored_ms"):
            freed_offset = min(freed_offset, local_starts.get(name, freed_offset))
        if freed_offset > log.get("start_offset", 0):
            yield record | {"log": log | {"freed_offset": freed_offset}}


def _complete_restore_point(old: OldMetadata) -> Iterator[PlainRecord]:
    """Level 3 had only complete restore points, and no separate time for the last such one."""
    return (point | {"complete_ms": point.get("time_ms", 0)} for point in old.records("restore_point"))
