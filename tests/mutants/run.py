"""`make mutants`: inserts one bug at a time into a copy of the tree and runs the tests that must detect it.

First all these tests run without a bug, because a test that always fails proves nothing. With `--simulate`,
the mutants in seeds.json must fail in `ottla simulate` instead; `--search` adds more of them, and `--share` checks that
the simulator still finds most of them.
"""

import argparse
import importlib.util
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple

from rich.console import Console
from rich.markup import escape
from rich.table import Table

from tests.mutants.seeds import FailingSeed, first_failing_seed, known_seeds, record_seed
from tests.mutants.table import Mutant, compatible_groups, load
from tests.support.tracked import ROOT, copy_tracked

# Timeouts: for a condition within a test, for one test, and for all tests of a mutant.
LIMIT_S = 20
TEST_S = 60
RUN_S = 240
GROUP_SIZE = 8
SEEDS_MAX = 40
"""Seeds to try per mutant. A code change alters what a seed does, so the following seeds are tried, too."""
SHARES, SHARE_SEEDS, SHARE_SCORE_MIN = 3, 5, 0.7
"""`--share` tries every third mutant with five seeds. A few are missed by chance, so it asks only for a score."""
# An empty PYTHONDONTWRITEBYTECODE lets Python cache byte code. Without the cache, each run takes twice as long.
SETTINGS = {
    "OTTLA_TEST_LIMIT_S": str(LIMIT_S),
    "OTTLA_TEST_SCALE": "2",
    "OTTLA_TEST_SEED": "0",
    "PYTHONDONTWRITEBYTECODE": "",
}
# pytest's exit code when some tests failed. Other codes except 0 mean that the tests did not run properly.
FAILED = 1
FAILURE = re.compile(r"^FAILED (.+?)(?: - .*)?$", re.MULTILINE)
UNDEFINED = re.compile(r"NameError: name '\w+'|AttributeError: '(?!NoneType')\w+' object has no attribute '\w+'")
"""After a rename, the new text of a mutant may use a name that no longer exists. Then every test fails."""
SKIP = re.compile(r"^SKIPPED \[\d+\] \S+ (.+)$", re.MULTILINE)


class Verdict(NamedTuple):
    """The result for one mutant.

    caught: whether every test that must detect it has failed. by: these tests, or what happened instead.
    """

    mutant: Mutant
    caught: bool
    by: str
    took_s: float
    seed: FailingSeed | None = None


def main() -> int:
    """Run the mutants and return 0 if all were caught."""
    options = _options()
    console = Console(width=180 if not sys.stdout.isatty() else None)
    mutants = [each for each in load() if re.search(options.only, f"{each.name} {each.file} {each.source}")]
    if options.search:
        mutants = [each for each in mutants if each.name not in known_seeds()]
    elif options.simulate:
        mutants = [mutant for mutant in mutants if mutant.name in known_seeds()]
    if options.share is not None:
        mutants = mutants[options.share % SHARES :: SHARES]
    if not mutants:
        console.print(f"no mutant's name, file or source matches {options.only!r}")
        return 2
    with tempfile.TemporaryDirectory(prefix="ottla-mutants-") as folder:
        trees = [Path(folder) / str(number) for number in range(options.jobs)]
        copy_tracked(trees[0])
        subprocess.run([sys.executable, "-m", "compileall", "-q", trees[0]], check=True)
        if options.search:
            return _search(mutants, trees[0], options, console)
        if not options.simulate and not _tests_pass(mutants, trees[0], options.jobs, console):
            return 2
        for other in trees[1:]:
            shutil.copytree(trees[0], other, symlinks=True)
        verdicts = []
        for verdict in _try_all(mutants, trees, options):
            if verdict.seed is not None and options.share is None:
                record_seed(verdict.mutant.name, verdict.seed)
            verdicts.append(verdict)
            if not verdict.caught:
                console.print(f"not caught: {verdict.mutant.name} ({verdict.by})", markup=False)
    console.print(_table(verdicts))
    survived = [each for each in verdicts if not each.caught]
    console.print(f"{len(verdicts) - len(survived)} of {len(verdicts)} mutants were caught")
    score_min = 1.0 if options.share is None else SHARE_SCORE_MIN
    return int(len(verdicts) - len(survived) < score_min * len(verdicts))


def _search(mutants: Sequence[Mutant], tree: Path, options: argparse.Namespace, console: Console) -> int:
    """Record a failing seed for each mutant that has one. Returns 0 if all have."""
    left = list(mutants)
    for seed in range(options.first, options.first + options.seeds):
        if _fails_without_bug(options.search, seed):
            console.print(f"{options.search} seed {seed} fails without a mutant")
            return 2
        for group in compatible_groups(left, GROUP_SIZE):
            for mutant, found in _failing(group, tree, options.search, seed):
                left.remove(mutant)
                console.print(f"{mutant.name}: {found or 'the simulator fails or loops'}", markup=False)
                if found is not None:
                    record_seed(mutant.name, found)
        console.print(f"after seed {seed}, {len(left)} of {len(mutants)} mutants are left")
        if not left:
            break
    return 0 if known_seeds().keys() >= {each.name for each in mutants} else 1


def _failing(
    group: Sequence[Mutant], tree: Path, scenario: str, seed: int
) -> Iterator[tuple[Mutant, FailingSeed | None]]:
    """Yield the mutants that fail a seed on their own. Few do, so all are tried at once, and then by bisection."""
    try:
        with ExitStack() as bugs:
            for mutant in group:
                bugs.enter_context(_applied(mutant, tree))
            found = first_failing_seed(tree, scenario, seed, 1)
        if found is None:
            return
    except subprocess.CalledProcessError:
        found = None
    if len(group) == 1:
        yield group[0], found
    else:
        for half in (group[::2], group[1::2]):
            yield from _failing(half, tree, scenario, seed)


def _tests_pass(mutants: Sequence[Mutant], tree: Path, jobs: int, console: Console) -> bool:
    console.print(f"{len(mutants)} mutants; first running their tests without a bug ...")
    tests = sorted({test for each in mutants for test in each.tests})
    clean = _pytest(tree, tests, TEST_S * len(tests), "-n", str(jobs))
    if clean.returncode != 0:
        console.print(clean.stdout, clean.stderr, markup=False)
        console.print("these tests fail without a mutant, so they cannot prove anything")
    return clean.returncode == 0


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make mutants", description=__doc__)
    parser.add_argument("--only", default="", help="a regular expression for a name, file or source")
    parser.add_argument("--simulate", action="store_true", help="instead of the tests, run the recorded seeds")
    parser.add_argument("--share", type=int, metavar="NUMBER", help="simulate one third of them, and record nothing")
    parser.add_argument("--search", metavar="SCENARIO", help="instead of the tests, simulate mutants without a seed")
    parser.add_argument("--first", type=int, default=0, help="the first seed of a search")
    parser.add_argument("--seeds", type=int, default=SEEDS_MAX, help="seeds to try for each mutant")
    parser.add_argument("--jobs", type=int, default=2, help="number of mutants to test in parallel")
    options = parser.parse_args()
    if options.share is not None:
        options.simulate, options.seeds = True, SHARE_SEEDS
    return options


def _try_all(mutants: Sequence[Mutant], trees: Sequence[Path], options: argparse.Namespace) -> Iterator[Verdict]:
    """Test each mutant in a tree of its own. Yields the verdicts in the order of the mutants."""
    known = known_seeds()
    free: SimpleQueue[Path] = SimpleQueue()
    for tree in trees:
        free.put(tree)

    def attempt(mutant: Mutant) -> Verdict:
        tree = free.get()
        try:
            if not options.simulate:
                return _try(mutant, tree)
            seed = known[mutant.name]
            return _simulate(mutant, tree, seed.scenario, seed.seed, options.seeds)
        finally:
            free.put(tree)

    with ThreadPoolExecutor(len(trees)) as pool:
        yield from pool.map(attempt, mutants)


def _try(mutant: Mutant, tree: Path) -> Verdict:
    began_s = time.perf_counter()
    with _applied(mutant, tree):
        try:
            run = _pytest(tree, mutant.tests, RUN_S)
        except subprocess.TimeoutExpired:
            return Verdict(mutant, False, f"hung for {RUN_S} s", RUN_S)
        finally:
            _end_what_is_left(tree)
    took_s = time.perf_counter() - began_s
    if run.returncode not in (0, FAILED):
        return Verdict(mutant, False, f"pytest ended with {run.returncode}", took_s)
    for error in UNDEFINED.findall(run.stdout):
        if re.findall(r"'(\w+)'", error)[-1] in re.findall(r"\w+", mutant.new):
            return Verdict(mutant, False, f"outdated: {error}", took_s)
    failed = FAILURE.findall(run.stdout)
    blind = [test for test in mutant.tests if not any(_is_of(each, test) for each in failed)]
    if blind:
        skips = "".join(f"; skipped: {reason}" for reason in SKIP.findall(run.stdout))
        by = f"not noticed by {', '.join(map(_short, blind))}{skips}"
        return Verdict(mutant, False, by, took_s)
    return Verdict(mutant, True, ", ".join(map(_short, mutant.tests)), took_s)


def _simulate(mutant: Mutant, tree: Path, scenario: str, first: int, count: int) -> Verdict:
    began_s = time.perf_counter()
    try:
        with _applied(mutant, tree):
            found = first_failing_seed(tree, scenario, first, count)
        by = str(found or f"not noticed by {count} seeds of {scenario}")
        if found is not None and _fails_without_bug(scenario, found.seed):
            found, by = None, f"{by}, but this seed also fails without a mutant"
    except subprocess.CalledProcessError as error:
        found, by = None, f"the simulator ended with {error.returncode}: {error.stderr.decode().strip()[-200:]}"
    return Verdict(mutant, found is not None, by, time.perf_counter() - began_s, found)


@cache
def _fails_without_bug(scenario: str, seed: int) -> bool:
    return first_failing_seed(ROOT, scenario, seed, 1) is not None


def _end_what_is_left(tree: Path) -> None:
    """Kill processes that a mutant has left running, because they would slow down all later tests."""
    for works_in in Path("/proc").glob("[0-9]*/cwd"):
        with suppress(OSError):
            if works_in.readlink() == tree:
                os.kill(int(works_in.parent.name), signal.SIGKILL)


def _is_of(failed: str, test: str) -> bool:
    """Return whether the failed test is `test`, one of its parameter sets, or in it if `test` is a file."""
    return failed == test or failed.startswith((f"{test}[", f"{test}::"))


def _short(test: str) -> str:
    return test.rpartition("/")[2]


@contextmanager
def _applied(mutant: Mutant, tree: Path) -> Iterator[None]:
    """Insert the bug into the tree for the duration of the block."""
    path = tree / mutant.file
    source = path.read_text(encoding="utf-8")
    compiled = Path(importlib.util.cache_from_source(str(path)))
    try:
        path.write_text(mutant.applied_to(source), encoding="utf-8")
        # Python detects stale byte code by the time in seconds and the size, which may both be unchanged.
        compiled.unlink(missing_ok=True)
        yield
    finally:
        path.write_text(source, encoding="utf-8")
        compiled.unlink(missing_ok=True)


def _pytest(tree: Path, tests: Sequence[str], limit_s: int, *more: str) -> subprocess.CompletedProcess[str]:
    flags = ["-q", "-rfEs", "-p", "no:cacheprovider", "--timeout", str(TEST_S), *more]
    return subprocess.run(
        [sys.executable, "-m", "pytest", *flags, *tests],
        cwd=tree,
        capture_output=True,
        text=True,
        check=False,
        timeout=limit_s,
        # Without PYTHONPATH, a child process in another directory would import the installed, unchanged code.
        env={**os.environ, **SETTINGS, "PYTHONPATH": str(tree)},
    )


def _table(verdicts: Sequence[Verdict]) -> Table:
    table = Table("mutant", "source", "file", "verdict", "noticed by", "s")
    for mutant, caught, by, took_s, _ in verdicts:
        table.add_row(
            mutant.name, mutant.source, mutant.file, "caught" if caught else "SURVIVED", escape(by), f"{took_s:.1f}"
        )
    return table


if __name__ == "__main__":
    sys.exit(main())
