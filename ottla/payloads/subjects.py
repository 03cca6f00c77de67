"""Subjects, under which a schema registry stores the versions of a schema."""

from urllib.parse import quote

import msgspec

from ottla.payloads.rest import Rest


class Reference(msgspec.Struct, frozen=True):
    """A reference to another schema. name: its name in the referring schema."""

    name: str
    subject: str
    version: int


class SchemaText(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A schema as stored in registries. schema_type: AVRO, JSON or PROTOBUF."""

    schema: str
    schema_type: str = "AVRO"
    references: tuple[Reference, ...] | None = None


class Subjects:
    """Registers schemas, or only looks up registered ones."""

    def __init__(self, rest: Rest, *, register: bool) -> None:
        self._rest = rest
        self._register = register

    async def id_of(self, subject: str, schema: SchemaText) -> int:
        """Return a schema's id. Raises SchemaRegistryError, also for a schema that is incompatible with earlier
        versions.
        """
        path = f"/subjects/{quote(subject, safe='')}"
        if self._register:
            path += "/versions"
        return (await self._rest.post(path, schema, _Id)).id

    async def reference(self, name: str, schema: SchemaText) -> Reference:
        """Register a schema under its own name, so that others can refer to it. Raises SchemaRegistryError."""
        await self.id_of(name, schema)
        path = f"/subjects/{quote(name, safe='')}"
        return Reference(name, name, (await self._rest.post(path, schema, _Version)).version)


class _Id(msgspec.Struct):
    id: int


class _Version(msgspec.Struct):
    version: int
