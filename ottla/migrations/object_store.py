"""Old forms of the keys and objects in a store.

Objects are never renamed, so each conversion of a name has its reverse.
"""

import re

import msgspec

from ottla.migrations.old_metadata import OldMetadata

UNKNOWN_SIZE = NO_SEQUENCE = 0
"""No object of a later form is empty, and later restore points count from 1."""

_START_BYTE, _END_BYTE = 3, 4
"""The places in a manifest entry."""
_SHORT_NAME = re.compile(r"((?:[0-9]{1,20}-){4})([0-9a-f]{16})")
_LONG_NAME = re.compile(rf"((?:[0-9]+-){{4}}){UNKNOWN_SIZE}-0-([0-9a-f]+)")
_SHORT_POINT = re.compile(r"((?:[0-9]{1,18}-){4})([0-9a-f]{16})")
_LONG_POINT = re.compile(rf"{NO_SEQUENCE}-((?:[0-9]+-){{4}})0-([0-9a-f]+)")


def long_object_name(stored: str) -> str:
    """Convert the name of an object from level 3 or early level 4, which lacks its size and its predecessor.

    The manifest of such an object has no nonce.
    """
    return f"{match[1]}{UNKNOWN_SIZE}-0-{match[2]}" if (match := _SHORT_NAME.fullmatch(stored)) else stored


def stored_object_name(name: str) -> str:
    """Reverse `long_object_name`."""
    return match[1] + match[2] if (match := _LONG_NAME.fullmatch(name)) else name


def long_point_name(stored: str) -> str:
    """Convert the name of a restore point from level 3, which lacks its sequence and its incomplete partitions."""
    return f"{NO_SEQUENCE}-{match[1]}0-{match[2]}" if (match := _SHORT_POINT.fullmatch(stored)) else stored


def stored_point_name(name: str) -> str:
    """Reverse `long_point_name`."""
    return match[1] + match[2] if (match := _LONG_POINT.fullmatch(name)) else name


def long_point_content(data: memoryview, sequence: int) -> bytes | memoryview:
    """Convert a restore point of level 3, which has only the store's URL, its node's settings and a metadata snapshot.

    Raises msgspec.MsgspecError.
    """
    if sequence != NO_SEQUENCE:
        return data
    url, static, snapshot = msgspec.msgpack.decode(data, type=tuple[str, dict[str, str], bytes])
    old, topics = OldMetadata([snapshot]), {}
    for name, topic_id in old.topic_ids.items():
        chains = (chain for record in old.records("remote_log", name) for chain in record["log"].get("chains", ()))
        size_bytes = sum(root[_END_BYTE] - first[_START_BYTE] for _url, _folder, first, root, *_ in chains)
        topics[name] = (topic_id, len(old.records("partition", name)), size_bytes)
    has_authorizer = bool(old.records("access_control_entry"))
    return msgspec.msgpack.encode((url, static, has_authorizer, (), topics, snapshot))
