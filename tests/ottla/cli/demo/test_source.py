"""The demo's file, read in pieces."""

import asyncio
from pathlib import Path

import pytest

from ottla.cli.demo.source import CHUNK_BYTES, content_of, records_of


async def _records(file: Path) -> list[bytes]:
    return [each async for each in records_of(file)]


@pytest.mark.parametrize(
    "data", [b"", b"one", b"one\ntwo\n", b"a\r\nb\r\n", b"x" * (3 * CHUNK_BYTES), b"y" * (CHUNK_BYTES - 1) + b"\r\nz\n"]
)
def test_the_records_of_a_file_are_its_bytes(tmp_path: Path, data: bytes) -> None:
    file = tmp_path / "file"
    file.write_bytes(data)
    records = asyncio.run(_records(file))
    assert b"".join(records) == data
    assert all(0 < len(each) < 2 * CHUNK_BYTES + 1 for each in records)
    content = asyncio.run(content_of(file))
    assert (content.records, content.size) == (len(records), len(data))
