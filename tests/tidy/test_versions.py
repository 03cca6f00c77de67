"""constraints.txt pins every installed package to a version within its range in pyproject.toml."""

import tomllib

from packaging.requirements import Requirement

from tests.versions.lock import ROOT, TARGET, normal
from tests.versions.lowest import lower_ends


def _locked() -> dict[str, str]:
    lines = TARGET.read_text(encoding="utf-8").splitlines()
    return dict(line.split("==") for line in lines if not line.startswith("#"))


def test_installed_versions_are_locked_and_in_range() -> None:
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    groups = settings["dependency-groups"].values()
    wanted = [*settings["project"]["dependencies"], *(each for group in groups for each in group)]
    locked = _locked()
    wrong = [
        each for each in map(Requirement, wanted) if not each.specifier.contains(locked.get(normal(each.name), "0"))
    ]
    assert wrong == [], "run `make lock`"


def test_the_lower_ends_of_the_ranges_can_be_tried() -> None:
    assert "grpcio" in {each.partition("==")[0] for each in lower_ends()}
