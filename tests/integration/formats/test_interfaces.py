"""This version still has every name that an earlier release has offered to users."""

import json

import pytest

from tests.integration.formats.interfaces import FOLDER, INTERFACES


@pytest.mark.parametrize("interface", INTERFACES)
def test_no_name_of_a_release_is_missing(interface: str) -> None:
    released = {name for path in FOLDER.glob("*.interfaces.json") for name in json.loads(path.read_bytes())[interface]}
    assert released
    assert released - set(INTERFACES[interface]()) == set()
