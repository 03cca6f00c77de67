"""This version still has every name that the previous release has offered to users."""

import json

import pytest

from tests.integration.formats.interfaces import FOLDER, INTERFACES


@pytest.mark.parametrize("interface", INTERFACES)
def test_no_name_of_a_release_is_missing(interface: str) -> None:
    (previous,) = FOLDER.glob("*.interfaces.json")
    released = set(json.loads(previous.read_bytes())[interface])
    assert released
    assert released - set(INTERFACES[interface]()) == set()
