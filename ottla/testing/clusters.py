"""The clusters of a pytest session: a shared one, and separate ones for some tests."""

import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

from ottla.common.platforms import NODES_NEED_UNIX, can_run_nodes
from ottla.embedded.journal import Journal
from ottla.errors import OttlaError
from ottla.test_cluster.cluster import Cluster
from ottla.test_cluster.nodes import FaultUnavailableError
from ottla.test_cluster.outside.cluster import ExternalCluster
from ottla.testing.report import Report

if TYPE_CHECKING:
    from ottla.embedded.cluster import Embedded

NEEDS_BOOTSTRAP = f"{NODES_NEED_UNIX}; --ottla-bootstrap runs tests against a running cluster"


class ClusterOptions(NamedTuple):
    """Options for the clusters of a session or a test."""

    nodes: int
    settings: Mapping[str, str]
    processes: bool = False
    secure: bool = False

    @classmethod
    def by(cls, config: pytest.Config) -> ClusterOptions:
        """Read the options from the command line or pytest.ini. Invalid ones fail each test with a message."""
        nodes = config.getoption("ottla_nodes") or config.getini("ottla_nodes")
        if not str(nodes).isdigit() or not int(nodes):
            pytest.fail(f"ottla_nodes = {nodes!r}: there must be at least one node", pytrace=False)
        settings = {}
        for line in config.getini("ottla_settings"):
            key, equals, value = line.partition("=")
            if not equals:
                pytest.fail(f"ottla_settings: {line!r} is not key=value", pytrace=False)
            settings[key.strip()] = value.strip()
        return cls(int(nodes), settings, secure=config.getini("ottla_secure"))


class UsedCluster(NamedTuple):
    """The cluster of a test, with the position in its log at which the test began."""

    cluster: Cluster
    report: Report

    def sections(self) -> list[tuple[str, str]]:
        """Return titles and texts for the report of a failed test."""
        return self.report.sections()


USED = pytest.StashKey[UsedCluster]()


class Clusters:
    """Starts clusters on first use, and stops them at the end of the session."""

    def __init__(self, usual: ClusterOptions, bootstrap: str, topic_files: Sequence[Path] = ()) -> None:
        """All tests use the external cluster at `bootstrap`, or embedded nodes if it is ""."""
        self._topic_files = topic_files
        self._usual = usual
        self._bootstrap = bootstrap
        self._shared: tuple[Embedded, Cluster] | None = None
        self._outside: Cluster | None = None
        self._ending = ExitStack()

    @contextmanager
    def of_test(self, item: pytest.Item) -> Iterator[UsedCluster]:
        """Return the shared cluster, or a separate one if the test's marker requests it. Raises
        FaultUnavailableError.
        """
        if self._bootstrap:
            cluster = self._of_others(item).named(item.name)
            yield UsedCluster(cluster, Report(Journal(), cluster))
            return
        options, fresh = _marked(item, self._usual)
        if not fresh:
            if self._shared is None:
                embedded = self.make(**options._asdict())
                self._shared = embedded, self._start(embedded, self._ending)
            yield self._used(item, *self._shared)
            return
        with ExitStack() as ending:
            embedded = self.make(**options._asdict())
            yield self._used(item, embedded, self._start(embedded, ending))

    def make(self, *, nodes: int = 3, **settings: Any) -> Embedded:
        """Create a cluster without starting it; see `ottla.Embedded`. Raises FaultUnavailableError."""
        if self._bootstrap:
            raise self._no_own()
        if not can_run_nodes():
            raise FaultUnavailableError(NEEDS_BOOTSTRAP)
        # An external cluster does not need the broker's packages.
        from ottla.embedded.cluster import Embedded

        return Embedded(nodes=nodes, **settings)

    def close(self) -> None:
        """Stop the shared cluster. A later test would get a new one."""
        self._shared = self._outside = None
        self._ending.close()

    def _of_others(self, item: pytest.Item) -> Cluster:
        if self._outside is None:
            self._outside = self._start(ExternalCluster(self._bootstrap), self._ending)
        _, own = _marked(item, ClusterOptions(len(self._outside.nodes), {}))
        if own:
            raise self._no_own()
        return self._outside

    def _no_own(self) -> FaultUnavailableError:
        return FaultUnavailableError(f"this test needs its own cluster, but all tests use the one at {self._bootstrap}")

    def _used(self, item: pytest.Item, embedded: Embedded, cluster: Cluster) -> UsedCluster:
        named = cluster.named(item.name)
        return UsedCluster(named, Report(embedded.journal, named))

    def _start(self, cluster: Embedded | ExternalCluster, ending: ExitStack) -> Cluster:
        """Start a cluster with its topics, until `ending`. Errors are shown without internal frames."""
        try:
            with ExitStack() as on_failure:
                started = on_failure.enter_context(cluster)
                for path in self._topic_files:
                    _create_topics(started, path)
                ending.enter_context(on_failure.pop_all())
                return started
        except OttlaError as error:
            reason = f"no cluster: {error}"
        pytest.fail(reason, pytrace=False)


def _create_topics(cluster: Cluster, path: Path) -> None:
    """Create what a cluster lacks of a topic file, and warn of other differences. Raises OttlaError."""
    from ottla.client.blocking.background_loop import background
    from ottla.client.channels import brokers
    from ottla.topic_files.applying import create_missing, read_file
    from ottla.topic_files.planning import NO_AUTHORIZER

    if not cluster.grpc:
        raise OttlaError(f"ottla_topics needs Ottla, but {cluster.kafka} is Kafka: run pytest with -o ottla_topics=")
    file = read_file(path).with_max_replicas(len(cluster.nodes))
    bootstrap = cluster.user("admin").config if cluster.is_secure else cluster.grpc
    with brokers():
        _, plan = background.run_blocking(create_missing(bootstrap, file))
    # A cluster without security allows everything, which is what its tests have asked for.
    if differences := [str(difference) for difference in plan.differences if difference.error != NO_AUTHORIZER]:
        warnings.warn("\n".join([f"the cluster differs from {path}:", *differences]), stacklevel=1)


def _marked(item: pytest.Item, usual: ClusterOptions) -> tuple[ClusterOptions, bool]:
    mark = item.get_closest_marker("ottla")
    if mark is None:
        return usual, False
    arguments = dict(mark.kwargs)
    fresh = bool(arguments.pop("fresh", False))
    nodes, settings = arguments.pop("nodes", None), arguments.pop("settings", None)
    processes = bool(arguments.pop("processes", False))
    secure = bool(arguments.pop("secure", usual.secure))
    if arguments or mark.args:
        wrong = ", ".join([*map(repr, mark.args), *arguments])
        pytest.fail(
            f"@pytest.mark.ottla has no argument {wrong}; it accepts fresh, nodes, settings, processes and secure",
            pytrace=False,
        )
    settings = {**usual.settings, **(settings or {})}
    options = ClusterOptions(usual.nodes if nodes is None else nodes, settings, processes, secure)
    return options, fresh or options != usual
