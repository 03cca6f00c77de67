"""Small objects, so that a few records make manifests of several levels."""

import pytest

from ottla.cluster.object_storage.chains import object_format
from ottla.cluster.object_storage.leaders import uploads


@pytest.fixture(autouse=True)
def _small_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "CHUNK_BYTES", 200)
    monkeypatch.setattr(uploads, "OBJECT_BYTES", 500)
    monkeypatch.setattr(object_format, "FAN_OUT", 3)
