"""The mutants match the source: each old text occurs exactly once, and each named test exists (`make mutants`)."""

import re
import subprocess
import sys

import pytest

from ottla.chaos.scenario_files import BUILT_IN
from tests.mutants.seeds import known_seeds
from tests.mutants.table import Mutant, load
from tests.support.tracked import ROOT

MUTANTS = load()


def test_names_are_given_once() -> None:
    names = [each.name for each in MUTANTS]
    assert len(set(names)) == len(names)


def test_each_seed_is_for_a_mutant_and_a_built_in_scenario() -> None:
    assert known_seeds().keys() <= {mutant.name for mutant in MUTANTS}
    assert {seed.scenario for seed in known_seeds().values()} <= BUILT_IN.keys()


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_a_mutant_changes_what_is_there(mutant: Mutant) -> None:
    source = (ROOT / mutant.file).read_text(encoding="utf-8")
    changed = mutant.applied_to(source)
    assert changed != source
    compile(changed, mutant.file, "exec")


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_the_tests_that_must_notice_a_mutant_exist(mutant: Mutant) -> None:
    assert mutant.tests
    for test in mutant.tests:
        path, _, name = test.partition("::")
        function = re.escape(name.partition("[")[0])
        assert re.search(rf"^(async )?def {function}\(", (ROOT / path).read_text(encoding="utf-8"), re.MULTILINE), test


def test_the_parameters_of_the_tests_that_must_notice_exist() -> None:
    named = sorted({test for each in MUTANTS for test in each.tests if "[" in test})
    collected = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "--collect-only", "-p", "no:cacheprovider", *named],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert collected.returncode == 0, collected.stderr
