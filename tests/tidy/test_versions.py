"""constraints.txt pins every installed package to a version within its range in pyproject.toml."""

import re
import tomllib

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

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


@pytest.mark.parametrize(
    ("library", "pattern"),
    [("grpcio", r"GRPC_GENERATED_VERSION = '(.+)'"), ("protobuf", r"# Protobuf Python Version: (.+)")],
)
def test_the_generated_code_accepts_the_lowest_version(library: str, pattern: str) -> None:
    lowest = dict(pin.split("==") for pin in lower_ends())[library]
    code = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "ottla" / "v1").glob("*.py"))
    assert max(map(Version, re.findall(pattern, code))) <= Version(lowest), "run `make proto`"
