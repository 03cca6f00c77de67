"""Client quotas in the metadata log (KIP-546)."""

import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata import replies
from ottla.kraft.metadata.client_quotas import CLIENT_ID, CONSUMER_BYTE_RATE, IP, USER, entity
from ottla.kraft.metadata.client_quotas import PRODUCER_BYTE_RATE as RATE
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.image import EMPTY_IMAGE, snapshot_records
from ottla.kraft.metadata.requests import AlterClientQuotas, QuotaAlteration
from tests.kraft.metadata.lab import Lab


def alter(
    lab: Lab, parts: dict[str, str | None], *ops: tuple[str, float | None], validate_only: bool = False
) -> Refusal | None:
    wanted = QuotaAlteration(entity=entity(parts), ops=ops)
    request = AlterClientQuotas(alterations=(wanted,), validate_only=validate_only)
    return lab.call(request, replies.ClientQuotasAltered).entries[0].refusal


def test_quotas_are_set_changed_and_unset() -> None:
    lab = Lab(1)
    assert alter(lab, {CLIENT_ID: "c"}, (RATE, 1000.0), (CONSUMER_BYTE_RATE, 5.0)) is None
    assert alter(lab, {USER: "u", CLIENT_ID: None}, (RATE, 7.0)) is None
    assert lab.image.quotas == {
        entity({CLIENT_ID: "c"}): {RATE: 1000.0, CONSUMER_BYTE_RATE: 5.0},
        entity({CLIENT_ID: None, USER: "u"}): {RATE: 7.0},
    }
    alter(lab, {CLIENT_ID: "c"}, (RATE, 2000.0), (CONSUMER_BYTE_RATE, None))
    assert lab.image.quotas[entity({CLIENT_ID: "c"})] == {RATE: 2000.0}
    alter(lab, {CLIENT_ID: "c"}, (RATE, None))
    assert entity({CLIENT_ID: "c"}) not in lab.image.quotas


def test_a_snapshot_contains_the_quotas() -> None:
    lab = Lab(1)
    alter(lab, {USER: None, CLIENT_ID: "c"}, (RATE, 1000.0))
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(snapshot_records(lab.image))
    assert delta.apply(lab.image.offset, 1).quotas == lab.image.quotas


def test_an_unchanged_quota_writes_no_record() -> None:
    lab = Lab(1)
    alter(lab, {CLIENT_ID: "c"}, (RATE, 1000.0))
    entries = len(lab.log)
    alter(lab, {CLIENT_ID: "c"}, (RATE, 1000.0), (CONSUMER_BYTE_RATE, None))
    assert alter(lab, {CLIENT_ID: "d"}, (RATE, 1.0), validate_only=True) is None
    assert len(lab.log) == entries


@pytest.mark.parametrize(
    ("parts", "ops", "words"),
    [
        ({CLIENT_ID: "c"}, [(RATE, 0.0)], "at least 1"),
        ({CLIENT_ID: "c"}, [(RATE, -1.0)], "at least 1"),
        ({CLIENT_ID: "c"}, [(RATE, 1.5)], "whole number"),
        ({CLIENT_ID: "c"}, [(RATE, float("inf"))], "whole number"),
        ({CLIENT_ID: "c"}, [("connection_creation_rate", 50.0)], "unknown quota"),
        ({CLIENT_ID: "c"}, [("request_percentage", 0.0)], "at least 0.001"),
        ({CLIENT_ID: "c"}, [("nonsense", 1.0)], "unknown quota"),
        ({CLIENT_ID: "c"}, [(RATE, 1.0), (RATE, 2.0)], "twice"),
        ({CLIENT_ID: ""}, [(RATE, 1.0)], "empty name"),
        ({"nonsense": "c"}, [(RATE, 1.0)], "not a valid entity"),
        ({}, [(RATE, 1.0)], "not a valid entity"),
        ({IP: "10.1.2.3"}, [(RATE, 1.0)], "supported are connection_creation_rate"),
        ({IP: None}, [("connection_creation_rate", 0.5)], "whole number of connections"),
        ({IP: "10.0.0.0/8"}, [("connection_creation_rate", 1.0)], "one IP address"),
        ({IP: "0:0:0:0:0:0:0:1"}, [("connection_creation_rate", 1.0)], "write it as ::1"),
        ({IP: "10.1.2.3", USER: "u"}, [(RATE, 1.0)], "not a valid entity"),
    ],
)
def test_invalid_quotas_are_rejected(
    parts: dict[str, str | None], ops: list[tuple[str, float | None]], words: str
) -> None:
    lab = Lab(1)
    refusal = alter(lab, parts, *ops)
    assert refusal.code == ErrorCode.INVALID_REQUEST
    assert words in refusal.message
    assert not lab.image.quotas
