"""Old forms of the records in the metadata log, in its snapshots and in restore points."""

from typing import Any

import msgspec

_BASE_OFFSET, _END_OFFSET = 1, 2
"""The places in a manifest entry."""
_DOWNLOADING = 1


def with_chain_offsets(batch: bytes | bytearray | memoryview) -> bytes:
    """Convert a batch of level 3, whose chains of objects did not say which of their offsets are in use.

    A chain was `[url, folder, first, root, objects, created_ms]`, and an offset belonged to the first chain that ended
    after it.

    Raises msgspec.MsgspecError if the data is no batch. Records that are not in the old form stay as they are.
    """
    level, records = msgspec.msgpack.decode(batch, type=tuple[int, list[msgspec.Raw]])
    return msgspec.msgpack.encode((level, [_converted(record) for record in records] if level == 3 else records))


class _OldLog(msgspec.Struct):
    start_offset: int = 0
    chains: list[tuple[str, str, list[Any], list[Any], int, int]] = []
    version: int = 0
    leader_epoch: int = 0
    restored_ms: int = 0
    is_downloading: bool = False


class _OldRecord(msgspec.Struct, tag_field="kind", tag="remote_log"):
    topic_id: msgspec.Raw
    partition: int
    log: _OldLog


def _converted(record: msgspec.Raw) -> object:
    try:
        old = msgspec.msgpack.decode(record, type=_OldRecord)
    except msgspec.ValidationError:
        return record
    chains: list[tuple[Any, ...]] = []
    end_offset = None
    for url, folder, first, root, _objects, created_ms in old.log.chains:
        start_offset, end_offset = first[_BASE_OFFSET] if end_offset is None else end_offset, root[_END_OFFSET]
        chains.append((url, folder, start_offset, end_offset, first, root, created_ms))
    log = msgspec.structs.asdict(old.log) | {"chains": chains, "state": _DOWNLOADING * old.log.is_downloading}
    return {"kind": "remote_log", "topic_id": old.topic_id, "partition": old.partition, "log": log}
