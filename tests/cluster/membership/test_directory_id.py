"""The directory id stays the same as long as the disk does (KIP-966)."""

import random

import pytest

from ottla.cluster.membership import directory_id
from ottla.simulator.loop import simulate
from ottla.storage import checkpoint
from ottla.storage.errors import UnreadableFileError
from tests.cluster.replication.replicas import disk


def test_an_id_survives_and_every_disk_has_its_own() -> None:
    on, other = disk(), disk()
    drawn = simulate(directory_id.read_or_create_id(on, random.Random(1)))
    on.crash()
    assert simulate(directory_id.read_or_create_id(on, random.Random(2))) == drawn
    assert simulate(directory_id.read_or_create_id(other, random.Random(3))) != drawn


def test_a_damaged_id_is_not_replaced() -> None:
    """A new id would signal that the disk has lost its data."""
    on = disk()
    simulate(checkpoint.write(on, directory_id.FILE, b"short", directory_id.VERSION))
    with pytest.raises(UnreadableFileError, match=r"directory\.id holds 5 bytes"):
        simulate(directory_id.read_or_create_id(on, random.Random(1)))
