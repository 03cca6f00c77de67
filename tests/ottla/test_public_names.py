"""The package's public names, as a prompt shows them."""

import ottla
from tests.support.tracked import ROOT


def test_the_public_names_are_there_and_no_others() -> None:
    names = dir(ottla)
    assert {"Producer", "Consumer", "Admin", "sync", "OttlaError"} <= set(names)
    assert not [name for name in names if name.startswith("_") and name != "__version__"]
    assert all(getattr(ottla, name) is not None for name in names)


def test_it_knows_its_version() -> None:
    assert f'version = "{ottla.__version__}"' in (ROOT / "pyproject.toml").read_text(encoding="utf-8")
