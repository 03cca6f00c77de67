"""constraints.txt pins every installed package to a version within its range in pyproject.toml."""

import re

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests.versions.lock import ROOT, SETTINGS, TARGET, requirements
from tests.versions.lowest import lower_ends


def _for_this_machine(lines: list[str]) -> list[Requirement]:
    parsed = (Requirement(line) for line in lines if not line.startswith("#"))
    return [requirement for requirement in parsed if not requirement.marker or requirement.marker.evaluate()]


def test_installed_versions_are_locked_and_in_range() -> None:
    pins = _for_this_machine(TARGET.read_text(encoding="utf-8").splitlines())
    locked = {pin.name: str(pin.specifier).removeprefix("==") for pin in pins}
    wanted = _for_this_machine(
        requirements(SETTINGS["project"]["optional-dependencies"], SETTINGS["dependency-groups"])
    )
    wrong = [each for each in wanted if not each.specifier.contains(locked.get(canonicalize_name(each.name), "0"))]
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
