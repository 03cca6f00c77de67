"""Formats entries of the metadata log. The format is Ottla's own: Kafka's tools cannot read it."""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec import structs

from ottla.common.secret import HIDDEN
from ottla.kraft.metadata import records
from ottla.kraft.metadata.acls import Acl
from ottla.kraft.metadata.errors import UnreadableMetadataError
from ottla.kraft.metadata.scram import ScramCredential
from ottla.kraft.raft.membership import Membership
from ottla.kraft.raft.messages import EntryKind

SECRETS: Mapping[type, tuple[str, ...]] = {
    ScramCredential: ("salt", "stored_key", "server_key"),
    records.DecoyKey: ("key",),
}
"""The fields that a dump does not show."""


def entry(value: bytes) -> str:
    """Return an entry as JSON: {"type": "COMMAND", "data": [...]} with the fields of each record. Raises
    UnreadableMetadataError.
    """
    kind = EntryKind(value[0])
    data: object = None
    if kind is EntryKind.COMMAND:
        data = [{"type": type(each).__name__, **_facts(each)} for each in records.decode(value[1:])]
    elif kind is EntryKind.MEMBERSHIP:
        data = _plain(Membership.decode(value[1:]))
    return msgspec.json.encode({"type": kind.name, "data": data}).decode()


def has_secrets(value: bytes) -> bool:
    """Return whether a record's value is an entry of the metadata log that must not be printed as it is."""
    if value[:1] != bytes((EntryKind.COMMAND,)):
        return False
    try:
        found = records.decode(value[1:])
    except UnreadableMetadataError:
        return False
    return any(isinstance(each, records.UserScramCredential | records.DecoyKey) for each in found)


def _facts(struct: msgspec.Struct) -> dict[str, Any]:
    hidden = SECRETS.get(type(struct), ())
    return {
        each.name: HIDDEN if each.name in hidden else _plain(getattr(struct, each.name))
        for each in structs.fields(struct)
    }


def _plain(value: Any) -> Any:
    """Add field names to structs; the log does not contain them."""
    if isinstance(value, msgspec.Struct):
        return _facts(value)
    if isinstance(value, Acl):
        return str(value)
    if isinstance(value, Mapping):
        return {str(key): _plain(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(each) for each in value]
    return value
