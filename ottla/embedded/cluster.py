"""`ottla.Embedded`, a cluster that runs inside a program."""

import re
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from ottla.client.security.client_config import embedded_addresses
from ottla.common.platforms import can_run_nodes, require_node_support
from ottla.embedded.errors import EmbeddedError
from ottla.embedded.journal import Journal
from ottla.test_cluster.clients import Clients
from ottla.test_cluster.cluster import Cluster
from ottla.test_cluster.loop_thread import LoopThread
from ottla.test_cluster.pausable_loop import PausableLoop
from ottla.test_cluster.users import ClusterUsers

# Test modules import this class, and must be collected on Windows, too.
if can_run_nodes():
    from ottla.embedded.nodes import EmbeddedNodes
    from ottla.embedded.process_nodes import ProcessNodes
    from ottla.local.security_files import SecurityFiles

RESERVED_SETTINGS = ("node.id", "controller.quorum.voters", "listeners", "log.dir")


class Embedded:
    """Runs real nodes in a thread of this process.

    ```python
    with ottla.Embedded() as cluster:
        producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka})
    ```

    Args:
        folder: A directory that keeps the records between runs. Without it they are in memory, and lost at the end.
        nodes: The number of nodes.
        settings: Settings for every node, with Kafka's names.
        processes: Run each node in its own process, which is killed with SIGKILL and takes a second to start.
        secure: Clients need TLS, a login and rights, as with `ottla local up --secure`; see `Cluster.user`.
        name: The prefix of names from `topic()` and `group()`.
    """

    def __init__(
        self,
        folder: str | Path | None = None,
        *,
        nodes: int = 1,
        settings: Mapping[str, str] | None = None,
        processes: bool = False,
        secure: bool = False,
        name: str = "embedded",
    ) -> None:
        self._secure = secure
        self._temporary: TemporaryDirectory[str] | None = None
        self._processes = processes
        self._folder = _data_directory(folder)
        self._count = nodes
        self._settings = {} if settings is None else settings
        self._name = name
        self._thread: LoopThread | None = None
        self._nodes: EmbeddedNodes | ProcessNodes | None = None
        self._clients: Clients | None = None

    @property
    def journal(self) -> Journal:
        """The nodes' log."""
        assert self._nodes is not None, "the cluster has not been started"
        return self._nodes.journal

    def start(self) -> Cluster:
        """Start the nodes, and wait until they serve.

        Raises:
            EmbeddedError: An argument is invalid, or a node cannot start.
            ConfigurationError: A setting is invalid.
            DataDirectoryError: The directory cannot be used.
        """
        thread = self._new_thread()
        try:
            return thread.run(self._begin(thread))
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Stop all nodes and the thread."""
        if self._thread is not None:
            try:
                self._thread.run(self._end())
            finally:
                self._thread.stop_thread()
                self._thread = None

    def __enter__(self) -> Cluster:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    async def __aenter__(self) -> Cluster:
        thread = self._new_thread()
        try:
            return await thread.run_beside(self._begin(thread))
        except BaseException:
            self.stop()
            raise

    async def __aexit__(self, *_: object) -> None:
        if self._thread is not None:
            try:
                await self._thread.run_beside(self._end())
            finally:
                self._thread.stop_thread()
                self._thread = None

    def _new_thread(self) -> LoopThread:
        require_node_support()
        if self._thread is not None:
            raise EmbeddedError("this cluster is already running; create another `Embedded` for a second one")
        _check_arguments(self._count, self._settings, self._folder)
        self._thread = LoopThread(PausableLoop(), "ottla-cluster")
        return self._thread

    async def _begin(self, thread: LoopThread) -> Cluster:
        security = SecurityFiles(self._folder or self._temporary_folder()) if self._secure else None
        if self._processes:
            folder = self._folder if security is None else security.folder
            self._nodes = ProcessNodes(self._count, self._settings, folder, secure=self._secure)
        else:
            self._nodes = EmbeddedNodes(self._count, self._settings, self._folder, security)
        nodes = self._nodes
        if security is None:
            # The clients of a secure cluster get their login from OTTLA_CLIENT_CONFIG, as in production.
            embedded_addresses.update(_addresses(nodes))
        await nodes.start(*nodes.ids)
        grpc = ",".join(node.grpc for node in nodes.addresses)
        kafka = ",".join(node.kafka for node in nodes.addresses)
        users = None
        if security is not None:
            users = ClusterUsers(thread, nodes, security.admin_login(grpc, kafka), security.clients)
        clients = self._clients = Clients(grpc if users is None else users.admin.config)
        return Cluster(thread, nodes, clients, grpc, kafka, self._name, users=users)

    def _temporary_folder(self) -> Path:
        self._temporary = TemporaryDirectory(prefix="ottla-")
        return Path(self._temporary.name)

    async def _end(self) -> None:
        if self._clients is not None:
            await self._clients.close()
            self._clients = None
        if self._nodes is not None:
            embedded_addresses.difference_update(_addresses(self._nodes))
            await self._nodes.close()
        if self._temporary is not None:
            self._temporary.cleanup()


def _addresses(nodes: EmbeddedNodes | ProcessNodes) -> list[str]:
    return [address for node in nodes.addresses for address in (node.grpc, node.kafka)]


def _check_arguments(nodes: object, settings: object, folder: Path | None) -> None:
    """Raise EmbeddedError for invalid arguments."""
    if not isinstance(nodes, int) or nodes < 1:
        raise EmbeddedError(f"nodes={nodes!r} is invalid; a cluster needs at least one node")
    if not isinstance(settings, Mapping):
        raise EmbeddedError(f"settings={settings!r} is not a dict; write it as {{'min.insync.replicas': '2'}}")
    for key in RESERVED_SETTINGS:
        if key in settings:
            raise EmbeddedError(f"{key} cannot be set for embedded nodes; omit it")
    stored = _nodes_in(folder) if folder is not None else 0
    if stored and stored != nodes:
        raise EmbeddedError(
            f"{folder} belongs to a cluster with nodes={stored}, not {nodes}; use nodes={stored} or another directory"
        )


def _data_directory(folder: object) -> Path | None:
    """Return the data directory. Raises EmbeddedError for an invalid path."""
    if folder is None:
        return None
    if isinstance(folder, str | Path):
        return Path(folder).absolute()
    raise EmbeddedError(f"{folder!r} is not a directory; to set the number of nodes, write nodes={folder!r}")


def _nodes_in(folder: Path) -> int:
    if not folder.is_dir():
        return 0
    return sum(path.is_dir() and re.fullmatch(r"node\d+", path.name) is not None for path in folder.iterdir())
