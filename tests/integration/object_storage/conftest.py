"""SeaweedFS for the tests of this folder."""

from collections.abc import Iterator
from uuid import uuid4

import pytest

from benchmarks.seaweedfs import SeaweedFs, running_seaweedfs


@pytest.fixture(scope="module")
def seaweedfs() -> Iterator[SeaweedFs]:
    with running_seaweedfs() as server:
        yield server


@pytest.fixture
def bucket_url(seaweedfs: SeaweedFs, monkeypatch: pytest.MonkeyPatch) -> str:
    """Return an unused prefix, and put its credentials into the environment."""
    for name, value in seaweedfs.environment.items():
        monkeypatch.setenv(name, value)
    return f"{seaweedfs.url}/{uuid4().hex}"
