"""Checkpoint files are written atomically and have a checksum."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.simulator.disk import SimDisk
from ottla.storage import checkpoint
from ottla.storage.errors import UnreadableFileError
from tests.storage.batches import run


@given(st.binary(max_size=50), st.integers(0, 65535))
def test_decoding_restores_the_content(payload: bytes, version: int) -> None:
    assert checkpoint.decode(checkpoint.encode(payload, version), "f") == (version, payload)


@given(st.binary(max_size=50), st.data())
def test_a_damaged_file_raises_an_error_that_names_it(payload: bytes, data: st.DataObject) -> None:
    """S2, S6: any flipped bit and any truncation is detected."""
    good = checkpoint.encode(payload, 1)
    at = data.draw(st.integers(0, len(good) - 1))
    flipped = bytearray(good)
    flipped[at] ^= 1 << data.draw(st.integers(0, 7))
    for bad in (bytes(flipped), good[:at], b""):
        with pytest.raises(UnreadableFileError, match="some/file"):
            checkpoint.decode(bad, "some/file")


def test_a_missing_file_is_none_and_an_unreadable_one_is_an_error() -> None:
    disk = SimDisk(random.Random(0))
    assert checkpoint.read(disk, "f") is None
    run(checkpoint.write(disk, "f", b"facts", 1))
    disk.fail_reads = 5
    with pytest.raises(UnreadableFileError, match="f cannot be read"):
        checkpoint.read(disk, "f")


@given(st.integers(0, 1000))
def test_a_power_failure_leaves_the_old_or_the_new_content(seed: int) -> None:
    """S4, KAFKA-16541; R2: term and vote are one record."""
    disk = SimDisk(random.Random(seed))
    run(checkpoint.write(disk, "f", b"old", 1))
    disk.on_step = lambda _: disk.crash()
    with pytest.raises(OSError, match="crashed"):
        run(checkpoint.write(disk, "f", b"new", 2))
    assert checkpoint.read(disk, "f") in ((1, b"old"), (2, b"new"))
