"""This version reads what every earlier release has stored, and understands the nodes of the previous one."""

import json
import re
from typing import Any

import msgspec
import pytest

from tests.integration.formats.schemas import FOLDER, breaking_changes, current_schemas, describe, incompatible

NOTHING = re.compile("$^")
ALWAYS_WRITTEN = r"/(3:size_bytes|4:checksum): int \(optional\) is now int$"
"""These fields of a snapshot's header had defaults, but no release has left them out."""


def test_stored_data_stays_compatible() -> None:
    releases, current = sorted(FOLDER.glob("*.stored.json")), current_schemas().stored
    assert releases
    for each in releases:
        assert incompatible(json.loads(each.read_bytes()), current, re.compile(ALWAYS_WRITTEN)) == [], each.name


def test_messages_between_nodes_stay_compatible() -> None:
    (previous,) = FOLDER.glob("*.peers.json")
    assert incompatible(json.loads(previous.read_bytes()), current_schemas().peers, NOTHING) == []


@pytest.mark.parametrize(
    ("fields", "tag", "breaks"),
    [
        ([("term", int), ("index", int), ("reason", str, "")], 1, False),
        ([("term", int), ("index", int), ("reason", str)], 1, True),
        ([("index", int), ("term", int)], 1, True),
        ([("term", int), ("index", str)], 1, True),
        ([("term", int)], 1, True),
        ([("term", int), ("index", int)], 2, True),
    ],
)
def test_only_a_new_field_with_a_default_is_compatible(fields: list[Any], tag: int, breaks: bool) -> None:
    old = msgspec.defstruct("Vote", [("term", int), ("index", int)], array_like=True, tag=1)
    new = msgspec.defstruct("RenamedVote", fields, array_like=True, tag=tag)
    assert bool(breaking_changes(describe(old), describe(new))) == breaks


def test_a_decoder_may_move_but_not_vanish_and_a_request_keeps_its_name() -> None:
    numbers, texts = describe(list[int]), describe(list[str])
    assert not incompatible({"a: Row": numbers}, {"b: Line": numbers, "c: Name": texts}, NOTHING)
    assert incompatible({"a: Row": numbers}, {"b: Line": texts}, NOTHING)
    assert incompatible({"a: Row": numbers}, {"a: Row": describe(list[int], "json")}, NOTHING)
    assert incompatible({"a: Row": numbers, "b: Line": numbers}, {"b: Line": numbers}, NOTHING)
    assert incompatible({"Vote request": numbers}, {"Ballot request": numbers}, NOTHING)
