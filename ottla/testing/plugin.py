"""The pytest fixtures: `ottla_cluster` and related ones. The broker's packages are imported only when a fixture is
used.
"""

import os
import sys
from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from ottla.test_cluster.cluster import Cluster
    from ottla.testing.clusters import Clusters

MARK = """\
ottla(fresh=False, nodes=None, settings=None, processes=False, secure=False): the `ottla_cluster` of this test. \
fresh: use a new cluster. secure: with TLS, users and rights. A test whose options differ from the session's gets a \
new cluster, too."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options to the command line and pytest.ini."""
    group = parser.getgroup("ottla", "Ottla")
    group.addoption("--ottla-nodes", type=int, metavar="N", help="number of nodes of the shared cluster (default: 3)")
    group.addoption(
        "--ottla-bootstrap",
        metavar="HOST:PORT",
        help="use this running Ottla or Kafka cluster, with the login of OTTLA_CLIENT_CONFIG; tests that inject faults "
        "or need their own cluster are skipped",
    )
    parser.addini("ottla_nodes", "like --ottla-nodes", default="3")
    parser.addini("ottla_secure", "give the shared cluster TLS, users and rights", type="bool", default=False)
    parser.addini("ottla_bootstrap", "like --ottla-bootstrap", default="")
    parser.addini("ottla_settings", "settings of the nodes, one key=value per line", type="linelist", default=[])
    parser.addini(
        "ottla_topics", "a file for `ottla apply`; each cluster gets its topics, ACLs and quotas", type="paths"
    )


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", MARK)
    # gRPC's documented default. Without it, gRPC logs broken connections of killed nodes to standard error.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")


def _external(config: pytest.Config) -> str:
    """Return the addresses of the running cluster that all tests use; "" for embedded nodes."""
    return str(config.getoption("ottla_bootstrap") or config.getini("ottla_bootstrap"))


@pytest.fixture(scope="session")
def _ottla_clusters(request: pytest.FixtureRequest) -> Iterator[Clusters]:
    from ottla.testing.clusters import ClusterOptions, Clusters

    clusters = Clusters(
        ClusterOptions.by(request.config), _external(request.config), request.config.getini("ottla_topics")
    )
    yield clusters
    clusters.close()


@pytest.fixture
def ottla_cluster(request: pytest.FixtureRequest, _ottla_clusters: Clusters) -> Iterator[Cluster]:
    """Provide a cluster of three real nodes, which the session shares. Topics and groups get names of this test."""
    from ottla.testing.clusters import USED

    with _ottla_clusters.of_test(request.node) as used, pytest.MonkeyPatch.context() as monkeypatch:
        request.node.stash[USED] = used
        if not _external(request.config):
            # Programs that the test starts must not use the configuration of another cluster.
            monkeypatch.delenv("OTTLA_CLIENT_CONFIG", raising=False)
        if used.cluster.is_secure:
            # It would override the addresses in a user's file.
            monkeypatch.delenv("OTTLA_BOOTSTRAP", raising=False)
        yield used.cluster


@pytest.fixture(scope="session")
def ottla_cluster_factory(_ottla_clusters: Clusters) -> Any:
    """Create more clusters, in fixtures of any scope: `with ottla_cluster_factory(nodes=5) as cluster:`."""
    return _ottla_clusters.make


@pytest.fixture
def ottla_producer(request: pytest.FixtureRequest, ottla_cluster: Cluster) -> Iterator[Any]:
    """Provide a producer: `ottla.Producer` in a coroutine, otherwise `ottla.sync.Producer`."""
    from ottla.testing.clients import client

    with client(request.node, "Producer", ottla_cluster) as producer:
        yield producer


@pytest.fixture
def ottla_consumer(request: pytest.FixtureRequest, ottla_cluster: Cluster) -> Iterator[Any]:
    """Provide a consumer with its own group: `ottla.Consumer` in a coroutine, otherwise `ottla.sync.Consumer`."""
    from ottla.testing.clients import client

    group = ottla_cluster.group()
    with client(request.node, "Consumer", ottla_cluster, group_id=group) as consumer:
        yield consumer


@pytest.fixture
def ottla_admin(request: pytest.FixtureRequest, ottla_cluster: Cluster) -> Iterator[Any]:
    """Provide an admin client: `ottla.Admin` in a coroutine, otherwise `ottla.sync.Admin`."""
    from ottla.testing.clients import client

    with client(request.node, "Admin", ottla_cluster) as admin:
        yield admin


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    """Start and stop a coroutine's clients in its own event loop."""
    if "ottla_cluster" in getattr(item, "fixturenames", ()):
        from ottla.testing.clients import enclose

        enclose(item)
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the cluster's history to the report of a failed test. Skip a test whose cluster does not support its
    faults.
    """
    report = yield
    reason = _unavailable(call)
    if reason:
        path, line, _ = item.reportinfo()
        report.outcome = "skipped"
        report.longrepr = (str(path), (line or 0) + 1, f"Skipped: {reason}")
    elif report.failed and "ottla_cluster" in getattr(item, "fixturenames", ()):
        from ottla.testing.clusters import USED

        used = item.stash.get(USED, None)
        if used is not None:
            report.sections += used.sections()
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Say why tests were skipped on Windows. pytest shows reasons only on request."""
    if clusters := sys.modules.get("ottla.testing.clusters"):
        reasons = (str(report.longrepr) for report in terminalreporter.stats.get("skipped", ()))
        if count := sum(clusters.NEEDS_BOOTSTRAP in reason for reason in reasons):
            terminalreporter.write_line(f"ottla: {count} skipped, because {clusters.NEEDS_BOOTSTRAP}", yellow=True)


def _unavailable(call: pytest.CallInfo[None]) -> str:
    """Return the unsupported fault that ended a test, if any."""
    nodes = sys.modules.get("ottla.test_cluster.nodes")
    error = call.excinfo.value if call.excinfo is not None else None
    return str(error) if nodes is not None and isinstance(error, nodes.FaultUnavailableError) else ""
