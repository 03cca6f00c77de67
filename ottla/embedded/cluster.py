"""`ottla.Embedded`, a cluster that runs inside a program."""

from collections.abc import Mapping
from pathlib import Path
from types import TracebackType

from ottla.client.security.client_config import embedded_addresses
from ottla.embedded.checks import check, path
from ottla.embedded.errors import EmbeddedError
from ottla.embedded.journal import Journal
from ottla.embedded.nodes import EmbeddedNodes
from ottla.embedded.process_nodes import ProcessNodes
from ottla.lab.clients import Clients
from ottla.lab.cluster import Cluster
from ottla.lab.loop_thread import LoopThread
from ottla.lab.pausable_loop import PausableLoop


class Embedded:
    """Runs real nodes in a thread of this process.

    with ottla.Embedded() as cluster:
        producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka})
    """

    def __init__(
        self,
        folder: str | Path | None = None,
        *,
        nodes: int = 1,
        settings: Mapping[str, str] | None = None,
        processes: bool = False,
        name: str = "embedded",
    ) -> None:
        """folder: a directory that keeps the records between runs; without it they are in memory and lost at the end.

        settings: for every node, with Kafka's names. processes: run each node in its own process, which is killed with
        SIGKILL and takes a second to start. name: the prefix of names from `topic()` and `group()`.
        """
        self._processes = processes
        self._folder = path(folder)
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
        """Start the nodes, and wait until they serve. Raises EmbeddedError, ConfigurationError, DataDirectoryError."""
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
                self._thread.close()
                self._thread = None

    def __enter__(self) -> Cluster:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.stop()

    async def __aenter__(self) -> Cluster:
        thread = self._new_thread()
        try:
            return await thread.run_beside(self._begin(thread))
        except BaseException:
            self.stop()
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._thread is not None:
            try:
                await self._thread.run_beside(self._end())
            finally:
                self._thread.close()
                self._thread = None

    def _new_thread(self) -> LoopThread:
        if self._thread is not None:
            raise EmbeddedError("this cluster is already running; create another `Embedded` for a second one")
        check(self._count, self._settings, self._folder)
        self._thread = LoopThread(PausableLoop(), "ottla-cluster")
        return self._thread

    async def _begin(self, thread: LoopThread) -> Cluster:
        kind = ProcessNodes if self._processes else EmbeddedNodes
        nodes = self._nodes = kind(self._count, self._settings, self._folder)
        embedded_addresses.update(_addresses(nodes))
        await nodes.start(*nodes.ids)
        grpc = ",".join(each.grpc for each in nodes.addresses)
        kafka = ",".join(each.kafka for each in nodes.addresses)
        clients = self._clients = Clients(grpc)
        return Cluster(thread, nodes, clients, grpc, kafka, self._name)

    async def _end(self) -> None:
        if self._clients is not None:
            await self._clients.close()
            self._clients = None
        if self._nodes is not None:
            embedded_addresses.difference_update(_addresses(self._nodes))
            await self._nodes.close()


def _addresses(nodes: EmbeddedNodes | ProcessNodes) -> list[str]:
    return [address for each in nodes.addresses for address in (each.grpc, each.kafka)]
