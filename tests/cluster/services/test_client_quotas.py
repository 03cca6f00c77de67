"""Tests which quotas are described and which changes reach the controller (KIP-546)."""

import asyncio
from collections.abc import Mapping
from typing import Any

import pytest

from ottla.cluster.services.client_quotas import ClientQuotaService, NameMatch, QuotaFilter
from ottla.errors import OttlaError
from ottla.kraft.metadata.client_quotas import CLIENT_ID, PRODUCER_BYTE_RATE, USER, entity
from ottla.kraft.metadata.errors import InvalidRequestError, UnsupportedMetadataLevelError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import QuotaPart
from ottla.kraft.metadata.replies import AlteredQuota, ClientQuotasAltered
from ottla.kraft.metadata.requests import AlterClientQuotas, QuotaAlteration
from tests.support.callers import ANYBODY

RATE = {PRODUCER_BYTE_RATE: 1.0}
ENTITIES: tuple[Mapping[str, str | None], ...] = (
    {USER: "ann"},
    {USER: None},
    {CLIENT_ID: "c"},
    {USER: "ann", CLIENT_ID: "c"},
    {USER: "ann", CLIENT_ID: None},
)


class Admin:
    """An image with quotas for all of ENTITIES, and a controller that accepts every change or fails."""

    def __init__(self, failure: OttlaError | None = None) -> None:
        self.asked: list[AlterClientQuotas] = []
        self._failure = failure

    def current_image(self) -> MetadataImage:
        return MetadataImage(quotas={entity(each): RATE for each in ENTITIES})

    async def change(self, _caller: object, request: AlterClientQuotas, _time_left_s: float | None) -> Any:
        self.asked.append(request)
        if self._failure is not None:
            raise self._failure
        return ClientQuotasAltered(entries=tuple(AlteredQuota() for _ in request.alterations))


def handler(admin: Admin) -> ClientQuotaService:
    return ClientQuotaService(admin)


def shown(*components: tuple[str, int, str | None], strict: bool) -> list[Mapping[str, str | None]]:
    found = handler(Admin()).describe([QuotaFilter(*each) for each in components], strict=strict)
    return [{part.kind: part.name for part in each} for each in found]


def test_an_entity_is_shown_when_it_has_all_that_is_asked_for() -> None:
    assert shown(strict=False) == list(ENTITIES)
    assert shown(strict=True) == []
    assert shown((USER, NameMatch.EXACT, "ann"), strict=False) == [ENTITIES[number] for number in (0, 3, 4)]
    assert shown((USER, NameMatch.EXACT, "ann"), strict=True) == [ENTITIES[0]]
    assert shown((USER, NameMatch.DEFAULT, None), strict=True) == [ENTITIES[1]]
    assert shown((USER, NameMatch.ANY, None), strict=True) == list(ENTITIES[:2])
    both = ((USER, NameMatch.ANY, None), (CLIENT_ID, NameMatch.DEFAULT, None))
    assert shown(*both, strict=True) == [ENTITIES[4]]


@pytest.mark.parametrize(
    ("components", "words"),
    [
        ([("", NameMatch.ANY, None)], "without an entity type"),
        ([(USER, NameMatch.EXACT, None)], "needs a name"),
        ([(USER, NameMatch.ANY, "ann")], "needs a name"),
        ([(USER, 7, None)], "no match type 7"),
        ([(USER, NameMatch.ANY, None), (USER, NameMatch.DEFAULT, None)], "twice"),
        ([("ip", NameMatch.ANY, None), (USER, NameMatch.ANY, None)], "cannot be combined"),
    ],
)
def test_invalid_filters_are_rejected(components: list[tuple[str, int, str | None]], words: str) -> None:
    with pytest.raises(InvalidRequestError, match=words):
        shown(*components, strict=False)


def test_a_type_that_is_not_known_is_named() -> None:
    with pytest.raises(UnsupportedMetadataLevelError, match="'planet'"):
        shown(("planet", NameMatch.ANY, None), strict=False)


def test_parts_may_come_in_any_order_and_once() -> None:
    admin = Admin()
    user, client = QuotaPart(USER, "ann"), QuotaPart(CLIENT_ID, None)
    ops = ((PRODUCER_BYTE_RATE, 5.0),)
    wanted = [QuotaAlteration(entity=(user, user), ops=ops), QuotaAlteration(entity=(user, client), ops=ops)]
    twice, taken = asyncio.run(handler(admin).alter(ANYBODY, wanted, validate_only=False, time_left_s=None))
    assert "twice" in twice.message
    assert taken is None
    assert [each.entity for each in admin.asked[0].alterations] == [(client, user)]


def test_an_empty_change_is_not_sent_and_an_error_fails_the_whole_request() -> None:
    admin = Admin(InvalidRequestError("no"))
    assert asyncio.run(handler(admin).alter(ANYBODY, [], validate_only=False, time_left_s=None)) == []
    assert admin.asked == []
    wanted = [QuotaAlteration(entity=(QuotaPart(USER, "ann"),))]
    with pytest.raises(InvalidRequestError, match="no"):
        asyncio.run(handler(admin).alter(ANYBODY, wanted, validate_only=True, time_left_s=1.0))
