"""Nodes of this version understand the messages of every earlier release."""

import json
import re
from typing import Any

import msgspec
import pytest

from tests.integration.formats.schemas import FOLDER, breaking_changes, current_schemas, describe

UNUSED = re.compile(
    r"/content/batches: .* is now missing"
    r"|/state/unverified(/\d)?: .* is now missing"
    r"|:(purge_number|superseding_offset)(: union \(optional\) is now int|/(int|none): .* is now missing)"
)
"""Release 0.4.0 declares these, but never asks for `batches`, never reads `unverified`, and never sends None there."""


def test_messages_between_nodes_stay_compatible() -> None:
    releases = sorted(FOLDER.glob("*.schemas.json"))
    assert releases
    for each in releases:
        changes = breaking_changes(json.loads(each.read_bytes()), current_schemas())
        assert [change for change in changes if not UNUSED.search(change)] == [], each.name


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
    assert bool(breaking_changes(describe("vote", old), describe("vote", new))) == breaks
