"""Client quotas (KIP-546): reads them from this node's metadata image and sends changes to the controller."""

from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.event_loop.yield_budget import clear_in_pieces
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.kraft.metadata.client_quotas import CLIENT_ID, IP, USER, entity
from ottla.kraft.metadata.errors import InvalidRequestError, MetadataError, Refusal, UnsupportedMetadataLevelError
from ottla.kraft.metadata.records import QuotaEntity, QuotaPart
from ottla.kraft.metadata.replies import ClientQuotasAltered
from ottla.kraft.metadata.requests import AlterClientQuotas, QuotaAlteration

KINDS = (USER, CLIENT_ID, IP)


class NameMatch(IntEnum):
    """Which names of an entity type match (Kafka's numbers)."""

    EXACT = 0
    DEFAULT = 1
    ANY = 2


class QuotaFilter(NamedTuple):
    """One component of a client's quota filter. Only NameMatch.EXACT takes a name."""

    kind: str
    match: int
    name: str | None


class ClientQuotaService:
    """Describes and changes client quotas. They are stored in the metadata log; the listeners enforce them."""

    def __init__(self, admin: AdminService) -> None:
        self._admin = admin

    def describe(self, components: Iterable[QuotaFilter], *, strict: bool) -> dict[QuotaEntity, Mapping[str, float]]:
        """Return all entities that match the components; strict: only those with no other entity type.

        Raises InvalidRequestError, UnsupportedMetadataLevelError, NotCaughtUpError.
        """
        filters = _by_kind(components)
        return {
            quota_entity: rates
            for quota_entity, rates in self._admin.current_image().quotas.items()
            if _matches(quota_entity, filters, strict=strict)
        }

    async def alter(
        self, caller: Caller, alterations: Sequence[QuotaAlteration], *, validate_only: bool, time_left_s: float | None
    ) -> list[Refusal | None]:
        """Change quotas and return the refusal of each entity, or None. The parts of an entity may come in any order.

        Raises the controller's error if it refuses the whole request.
        """
        outcomes: list[Refusal | None] = [None] * len(alterations)
        valid: list[tuple[int, QuotaAlteration]] = []
        async for number, alteration in in_slices(enumerate(alterations)):
            try:
                in_order = QuotaAlteration(entity=_entity(alteration.entity), ops=alteration.ops)
                valid.append((number, in_order))
            except MetadataError as error:
                outcomes[number] = Refusal.of(error)
        if not valid:
            return outcomes
        request = AlterClientQuotas(
            alterations=tuple(alteration for _, alteration in valid), validate_only=validate_only
        )
        reply = await self._admin.change(caller, request, time_left_s)
        assert isinstance(reply, ClientQuotasAltered), reply
        for (number, _), entry in zip(valid, reply.entries, strict=True):
            outcomes[number] = entry.refusal
        del request
        await clear_in_pieces(valid)
        return outcomes


def _entity(parts: Sequence[QuotaPart]) -> QuotaEntity:
    by_kind = {part.kind: part.name for part in parts}
    if len(by_kind) < len(parts):
        raise InvalidRequestError("an entity type occurs twice in one entity")
    return entity(by_kind)


def _by_kind(components: Iterable[QuotaFilter]) -> dict[str, QuotaFilter]:
    filters: dict[str, QuotaFilter] = {}
    for component in components:
        kind = component.kind
        if not kind:
            raise InvalidRequestError("a component without an entity type")
        if kind not in KINDS:
            raise UnsupportedMetadataLevelError(f"unknown entity type {kind!r}: the types are {', '.join(KINDS)}")
        if kind in filters:
            raise InvalidRequestError(f"{kind} occurs twice")
        if component.match not in (NameMatch.EXACT, NameMatch.DEFAULT, NameMatch.ANY):
            raise InvalidRequestError(f"{kind}: there is no match type {component.match}")
        if (component.match == NameMatch.EXACT) != (component.name is not None):
            raise InvalidRequestError(f"{kind}: an exact match needs a name, and other matches take none")
        filters[kind] = component
    if IP in filters and len(filters) > 1:
        raise InvalidRequestError("ip cannot be combined with another type")
    return filters


def _matches(quota_entity: QuotaEntity, filters: Mapping[str, QuotaFilter], *, strict: bool) -> bool:
    names = {part.kind: part.name for part in quota_entity}
    if strict and names.keys() != filters.keys():
        return False
    for kind, component in filters.items():
        if kind not in names:
            return False
        if component.match == NameMatch.EXACT and names[kind] != component.name:
            return False
        if component.match == NameMatch.DEFAULT and names[kind] is not None:
            return False
    return True
