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
        data = [{"type": type(record).__name__, **_facts(record)} for record in records.decode(value[1:])]
    elif kind is EntryKind.MEMBERSHIP:
        data = _plain(Membership.decode(value[1:]))
    return msgspec.json.encode({"type": kind.name, "data": data}).decode()


def has_secrets(value: bytes) -> bool:
    """Return whether a record's value is an entry of the metadata log that must not be printed as it is."""
    if value[:1] != bytes((EntryKind.COMMAND,)):
        return False
    try:
        decoded = records.decode(value[1:])
    except UnreadableMetadataError:
        return False
    return any(isinstance(record, records.UserScramCredential | records.DecoyKey) for record in decoded)


def _facts(struct: msgspec.Struct) -> dict[str, Any]:
    hidden = SECRETS.get(type(struct), ())
    return {
        field.name: HIDDEN if field.name in hidden else _plain(getattr(struct, field.name))
        for field in structs.fields(struct)
    }


def _plain(value: Any) -> Any:
    """Add field names to structs; the log does not contain them."""
    if isinstance(value, msgspec.Struct):
        return _facts(value)
    if isinstance(value, Acl):
        return str(value)
    if isinstance(value, Mapping):
        return {str(key): _plain(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(item) for item in value]
    return value
