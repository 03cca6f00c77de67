"""Shared test setup: hypothesis settings, and how `.ci/run` avoids running a test twice."""

import gc
import signal
from collections.abc import Generator, Sequence
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

# No deadlines: the duration of an example only shows how busy the machine is.
settings.register_profile("busy", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("busy")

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
    group.addoption("--nightly", action="store_true", help="also run the tests that are marked `nightly`")
    group.addoption("--write-passed", type=Path, help="write the names of the tests that pass")
    group.addoption("--skip-passed", type=Path, help="leave out the tests that this file names")


def pytest_configure(config: pytest.Config) -> None:
    """Only the main process writes the passed tests, because it gets the results of all workers."""
    if (file := config.getoption("write_passed")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Passed(file))


class _Passed:
    """Writes down which tests have passed."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._names: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" and report.passed:
            self._names.append(report.nodeid)

    def pytest_sessionfinish(self) -> None:
        self._file.write_text("\n".join(self._names), encoding="utf-8")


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
    """Deselect nightly tests, and those that have passed. A `sampled` test ran only a sample, so it runs again."""
    if not config.getoption("nightly"):
        _deselect(config, items, [item for item in items if item.get_closest_marker("nightly")])
    if file := config.getoption("skip_passed"):
        passed = set(file.read_text(encoding="utf-8").splitlines())
        done = [each for each in items if each.nodeid in passed and each.get_closest_marker("sampled") is None]
        _deselect(config, items, done)


def _deselect(config: pytest.Config, items: list[pytest.Item], done: Sequence[pytest.Item]) -> None:
    config.hook.pytest_deselected(items=done)
    left_out = set(done)
    items[:] = [each for each in items if each not in left_out]
