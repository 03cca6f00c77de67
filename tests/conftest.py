"""Shared test setup: fixed random inputs, `async def` tests, and the markers (docs/contributing/testing.md)."""

import asyncio
import gc
import inspect
import random
import signal
from collections.abc import Generator

import pytest
from hypothesis import HealthCheck, settings

from ottla.simulator.loop import simulate
from tests.needs import SKIP_PREFIX, is_available, skip_without
from tests.stages import STAGES, stage_of
from tests.support.seeds import FIRST_SEED

LEVELS = ("test", "ci", "nightly")

# No deadlines: the duration of an example only shows how busy the machine is.
settings.register_profile(
    "ottla", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=not FIRST_SEED, print_blob=True
)
settings.load_profile("ottla")

# A shell starts background commands with SIGINT ignored. The programs that tests interrupt would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture
def without_shared_cluster(request: pytest.FixtureRequest) -> None:
    """Stop the shared cluster of earlier tests. It runs in a thread, so changes to the whole process affect it."""
    if "ottla_cluster" not in request.fixturenames:
        request.getfixturevalue("_ottla_clusters").close()


@pytest.fixture
def monkeypatch(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> pytest.MonkeyPatch:
    """Keep the shared cluster from calling the patches of a test that does not use it."""
    request.getfixturevalue("without_shared_cluster")
    return monkeypatch


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that select tests."""
    group = parser.getgroup("ottla's own tests")
    group.addoption("--level", action="append", choices=LEVELS, help="run only the tests of this level; repeatable")
    group.addoption("--stage", choices=STAGES, help="run only the tests of this stage of .ci/nightly")
    group.addoption("--require-needs", action="store_true", help="fail instead of skipping if a program is missing")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector away from the imported modules and the tests, which live until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Apply `--level` and `--stage`."""
    levels, stage = config.getoption("level") or LEVELS, config.getoption("stage")
    selected: list[pytest.Item] = []
    deselected: list[pytest.Item] = []
    for item in items:
        level = _level(item)
        is_selected = level in levels and (stage is None or stage == stage_of(item.nodeid, level))
        (selected if is_selected else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


def _level(item: pytest.Item) -> str:
    """Return the level of a parameter, or else that of its function, or else that of its module."""
    markers = [marker for marker in item.own_markers if marker.name == "level"]
    marker = markers[-1] if markers else item.get_closest_marker("level")
    level: str = marker.args[0] if marker else "test"
    if level not in LEVELS:
        raise pytest.UsageError(f"{item.nodeid} has the level {level!r}: use one of {', '.join(LEVELS)}")
    return level


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Check what a test needs before its fixtures start, and seed the module `random`."""
    for marker in item.iter_markers("needs"):
        for name in marker.args:
            if not is_available(name):
                skip_without(f"{name}; see docs/contributing/testing.md")
    random.seed(f"{FIRST_SEED} {item.nodeid}")


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run an `async def` test on a new event loop: in virtual time if it has that marker, otherwise in real time."""
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    run = simulate if pyfuncitem.get_closest_marker("virtual_time") else asyncio.run
    run(test(**{name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}))
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Apply `--require-needs`."""
    report = yield
    if item.config.getoption("require_needs") and isinstance(report.longrepr, tuple):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if reason.startswith(SKIP_PREFIX):
            report.outcome, report.longrepr = "failed", f"E   the test {reason}"
    return report
