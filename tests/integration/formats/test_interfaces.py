"""This version still has every name that an earlier release has offered to users."""

import json

import pytest

from tests.integration.formats.interfaces import FOLDER, INTERFACES

RENAMED = {f"Consumer.{method}(where)" for method in ("lag", "pause", "position", "resume", "seek")}
"""The changelog names these under "Before you upgrade"."""


@pytest.mark.parametrize("interface", INTERFACES)
def test_no_name_of_a_release_is_missing(interface: str) -> None:
    released = {name for path in FOLDER.glob("*.interfaces.json") for name in json.loads(path.read_bytes())[interface]}
    assert released
    assert released - RENAMED - set(INTERFACES[interface]()) == set()
