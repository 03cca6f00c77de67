"""tests/mutants/bugs.toml says truly, for each bug of docs/bugs.md, whether the simulator catches it."""

from collections.abc import Iterable

import msgspec

from ottla.chaos.scenario_files import BUILT_IN
from tests.mutants.seeds import known_seeds
from tests.mutants.table import BUGS, ROOT, Mutant, load
from tests.tidy.test_bug_catalogue import codes_in, explained


class Categories(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of bugs.toml. The dictionaries have the reasons."""

    caught: list[str]
    not_about_faults: list[str]
    not_applicable: dict[str, str]
    not_found: dict[str, str]


TABLE = msgspec.toml.decode(BUGS.read_bytes(), type=Categories)


def codes_of(mutants: Iterable[Mutant]) -> set[str]:
    """Return the bugs of these mutants. In "issue 25, row 15", the row is one of that issue."""
    return {code for each in mutants if "issue" not in each.row for code in codes_in(each.row)}


def test_each_bug_is_in_exactly_one_category() -> None:
    listed = [*TABLE.caught, *TABLE.not_about_faults, *TABLE.not_applicable, *TABLE.not_found]
    assert sorted(listed) == sorted(explained())
    assert all(each.isdigit() for each in TABLE.not_about_faults)
    assert all(each.endswith(".") for each in (TABLE.not_applicable | TABLE.not_found).values())


def test_a_bug_counts_as_caught_if_and_only_if_one_of_its_mutants_has_a_seed() -> None:
    seeds = known_seeds()
    assert codes_of(each for each in load() if each.name in seeds) - set(TABLE.not_about_faults) == set(TABLE.caught)


def test_each_seed_is_for_a_mutant_and_a_built_in_scenario() -> None:
    seeds = known_seeds()
    assert seeds.keys() <= {each.name for each in load()}
    assert {each.scenario for each in seeds.values()} <= BUILT_IN.keys()


def test_each_code_has_a_mutant() -> None:
    assert {each for each in explained() if not each.isdigit()} - codes_of(load()) == {"G5"}


def test_the_documentation_has_the_counts() -> None:
    page = (ROOT / "docs/mutation-tests.md").read_text(encoding="utf-8")
    for category in (TABLE.caught, TABLE.not_applicable, TABLE.not_found):
        rows = sum(each.isdigit() for each in category)
        assert f"| {len(category) - rows} | {rows} |" in page
