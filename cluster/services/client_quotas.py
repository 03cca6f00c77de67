"""Client quotas (KIP-546): reads them from this node's metadata image and sends changes to the controller."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple

from ottla.cluster.event_loop.yield_budget import clear_in_pieces
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.kraft.metadata.client_quotas import CLIENT_ID, IP, USER, entity
from ottla.kraft.metadata.errors import InvalidRequestError, MetadataError, Refusal, UnsupportedMetadataLevelError
from ottla.kraft.metadata.records import QuotaEntity, QuotaPart
from ottla.kraft.metadata.replies import ClientQuotasAltered
from ottla.kraft.metadata.requests import AlterClientQuotas, QuotaAlteration

KINDS = (USER, CLIENT_ID, IP)
A_ROUND = 500
"""Number of changes that are checked in one iteration of the event loop."""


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
        wanted = _by_kind(components)
        return {
            found: rates
            for found, rates in self._admin.current_image().quotas.items()
            if _fits(found, wanted, strict=strict)
        }

    async def alter(
        self, caller: Caller, wanted: Sequence[QuotaAlteration], *, validate_only: bool, time_left_s: float | None
    ) -> list[Refusal | None]:
        """Change quotas and return the refusal of each entity, or None. The parts of an entity may come in any order.

        Raises the controller's error if it refuses the whole request.
        """
        outcomes: list[Refusal | None] = [None] * len(wanted)
        asked: list[tuple[int, QuotaAlteration]] = []
        for number, each in enumerate(wanted):
            if number % A_ROUND == A_ROUND - 1:
                await asyncio.sleep(0)
            try:
                in_order = QuotaAlteration(entity=_entity(each.entity), ops=each.ops)
                asked.append((number, in_order))
            except MetadataError as error:
                outcomes[number] = Refusal.of(error)
        if not asked:
            return outcomes
        request = AlterClientQuotas(alterations=tuple(each for _, each in asked), validate_only=validate_only)
        reply = await self._admin.change(caller, request, time_left_s)
        assert isinstance(reply, ClientQuotasAltered), reply
        for (number, _), done in zip(asked, reply.entries, strict=True):
            outcomes[number] = done.refusal
        del request
        await clear_in_pieces(asked)
        return outcomes


def _entity(parts: Sequence[QuotaPart]) -> QuotaEntity:
    by_kind = {part.kind: part.name for part in parts}
    if len(by_kind) < len(parts):
        raise InvalidRequestError("an entity type occurs twice in one entity")
    return entity(by_kind)


def _by_kind(components: Iterable[QuotaFilter]) -> dict[str, QuotaFilter]:
    wanted: dict[str, QuotaFilter] = {}
    for each in components:
        kind = each.kind
        if not kind:
            raise InvalidRequestError("a component without an entity type")
        if kind not in KINDS:
            raise UnsupportedMetadataLevelError(f"unknown entity type {kind!r}: the types are {', '.join(KINDS)}")
        if kind in wanted:
            raise InvalidRequestError(f"{kind} occurs twice")
        if each.match not in (NameMatch.EXACT, NameMatch.DEFAULT, NameMatch.ANY):
            raise InvalidRequestError(f"{kind}: there is no match type {each.match}")
        if (each.match == NameMatch.EXACT) != (each.name is not None):
            raise InvalidRequestError(f"{kind}: an exact match needs a name, and other matches take none")
        wanted[kind] = each
    if IP in wanted and len(wanted) > 1:
        raise InvalidRequestError("ip cannot be combined with another type")
    return wanted


def _fits(found: QuotaEntity, wanted: Mapping[str, QuotaFilter], *, strict: bool) -> bool:
    names = {part.kind: part.name for part in found}
    if strict and names.keys() != wanted.keys():
        return False
    for kind, each in wanted.items():
        if kind not in names:
            return False
        if each.match == NameMatch.EXACT and names[kind] != each.name:
            return False
        if each.match == NameMatch.DEFAULT and names[kind] is not None:
            return False
    return True
