"""Opens object stores, and checks that all nodes see the same one."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from functools import lru_cache, partial
from pathlib import Path

from msgspec.structs import replace

from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import cluster_key, logs_folder
from ottla.cluster.object_storage.messages import (
    CHECK_S,
    BackupError,
    CheckStore,
    StoragePeers,
    StorageReply,
    StorageRequest,
)
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_config import URL_KEY
from ottla.kraft.metadata.remote_log import ObjectChain
from ottla.object_store.limited_store import LimitedStore, repeated
from ottla.object_store.opening import open_store
from ottla.object_store.store import MissingObjectError, ObjectStore, ObjectStoreError, StoredObject

SLOW_CHECK_S = 150.0
"""For a node that has answered, but whose store is slow. A store that hangs fails its requests sooner."""


class Stores:
    """The clients of the stores that this node uses."""

    def __init__(self, node: StorageDependencies) -> None:
        self.failed_requests = 0
        self.rng = node.rng
        self._node = node
        self._buckets_with_backup: set[str] = set()
        self._open_store = lru_cache(16)(lambda url: LimitedStore((node.open_store or open_store)(url), node.rng))

    @contextmanager
    def using(self, url: str) -> Iterator[LimitedStore]:
        """Provide a store, and count the block's ObjectStoreError."""
        try:
            yield self._open_store(url)
        except ObjectStoreError:
            self.failed_requests += 1
            raise

    def urls_of(self, chain: ObjectChain) -> list[str]:
        """Return where a chain may be, the most likely store first. A moved store has the same keys at its new URL."""
        urls = (self._node.url, chain.url) if self._node.has_written(chain) else (chain.url, self._node.url)
        return [url for url in dict.fromkeys(urls) if url]

    async def require_not_emptied(self, store: ObjectStore) -> None:
        """Raise ObjectStoreError if the store has lost its objects: new ones would extend a backup that is gone."""
        if self._node.metadata.image.last_restore_point.url == store.url:
            try:
                await store.get(cluster_key(self._node.cluster_id), 0, 1)
            except MissingObjectError as error:
                raise ObjectStoreError(
                    f"the backup is gone ({error}): mount or restore it, or set {URL_KEY} to a new prefix"
                ) from None
            if not store.url.startswith("file:"):
                self._buckets_with_backup.add(store.url)

    async def check_before_upload(self, store: ObjectStore) -> None:
        """Raise ObjectStoreError if a store would accept an object that the other nodes do not find.

        The endpoint of a bucket changes only with a restart, but a folder can lose its mount at any time.
        """
        if store.url not in self._buckets_with_backup:
            await self.require_not_emptied(store)

    async def listing(self, url: str, folder: str) -> AsyncIterator[StoredObject]:
        """Yield the objects below a folder. Raises ObjectStoreError."""
        with self.using(url) as store:
            async for page in store.list_objects(folder):
                for stored in page:
                    yield stored


@asynccontextmanager
async def time_limit(timeout_s: float, what: str) -> AsyncIterator[None]:
    """Raise ObjectStoreError if the block takes longer."""
    try:
        async with asyncio.timeout(timeout_s):
            yield
    except TimeoutError:
        raise ObjectStoreError(f"{what} took more than {timeout_s:g} s: check the object store") from None


async def call_nodes(
    peers: StoragePeers, requests: Mapping[int, StorageRequest], timeout_s: float
) -> list[StorageReply]:
    """Send a request to each node, and wait for all. Raises BackupError with the first node's error."""
    results = await asyncio.gather(*(_reply_or_failure(peers, *entry, timeout_s) for entry in requests.items()))
    _raise_first({key: result for key, result in zip(requests, results, strict=True) if isinstance(result, str)})
    return [result for result in results if not isinstance(result, str)]


async def _reply_or_failure(
    peers: StoragePeers, node_id: int, request: StorageRequest, timeout_s: float
) -> StorageReply | str:
    try:
        return await peers.call(node_id, request, timeout_s)
    except OttlaError as error:
        return str(error)


def _raise_first(failures: Mapping[int, str]) -> None:
    for node_id, reason in failures.items():
        raise BackupError(f"node {node_id}: {reason}")


class StoreCheck:
    """Lets the other nodes read an object that this node knows."""

    def __init__(self, node: StorageDependencies, stores: Stores, peers: StoragePeers) -> None:
        self._node = node
        self._stores = stores
        self._peers = peers
        self._lock = asyncio.Lock()
        self._sharing: dict[int, tuple[str, int]] = {}
        """By node id: the URL of its last successful check, and its broker epoch then."""

    async def check_new_store(self, url: str) -> None:
        """Do `check_nodes` for a client, which waits for the reason of a failure."""
        async with time_limit(2 * CHECK_S, f"the check of {url}"):
            await self.check_nodes(url)

    async def check_nodes(self, url: str) -> None:
        """Check that every live node can write, list, read and delete there. Raises ObjectStoreError, BackupError."""
        _raise_first(await self.failing_nodes(url))

    async def failing_nodes(self, url: str) -> dict[int, str]:
        """Return why live nodes cannot use a store, or see another one than this node does.

        Raises ObjectStoreError or BackupError if this node cannot use it.
        """
        live = self._live_nodes()
        await self._require_outside_data_directory(url)
        with self._stores.using(url) as shared:
            store = shared.urgent()
            await self._stores.require_not_emptied(store)
            key = await repeated(partial(self._write_probe, store))
            failures = await self._ask(live, CheckStore(url, key, writes=True))
            await store.delete(key)
        self._sharing |= {node_id: (url, epoch) for node_id, epoch in live.items() if node_id not in failures}
        return failures

    async def nodes_with_access(self, url: str) -> set[int]:
        """Return the live nodes that can use a store, each by itself."""
        live = self._live_nodes()
        return live.keys() - await self._ask(live, CheckStore(url, "", writes=True))

    async def require_same_store(self, url: str) -> None:
        """Raise ObjectStoreError if this node does not find the cluster's backup, but another one does."""
        try:
            with self._stores.using(url) as store:
                await self._stores.require_not_emptied(store)
        except ObjectStoreError as error:
            if await self.nodes_with_access(url):
                raise ObjectStoreError(
                    f"other nodes can use {url}, but this one cannot or sees another store: check its settings"
                ) from error

    async def check_readable(self, url: str, key: str) -> None:
        """Check that every live node can read an object. Raises BackupError."""
        _raise_first(await self._ask(self._live_nodes(), CheckStore(url, key, writes=False)))

    def _live_nodes(self) -> dict[int, int]:
        """Return their broker epochs."""
        brokers = self._node.metadata.image.brokers.values()
        return {broker.node_id: broker.broker_epoch for broker in brokers if not broker.fenced}

    async def _ask(self, nodes: Iterable[int], request: CheckStore) -> dict[int, str]:
        failures: dict[int, str] = {}

        async def ask(node_id: int) -> None:
            # The short attempt finds a node that does not answer.
            for timeout_s in (CHECK_S, SLOW_CHECK_S):
                attempt = replace(request, timeout_s=timeout_s)
                reply = await _reply_or_failure(self._peers, node_id, attempt, timeout_s + 1)
                if isinstance(reply, str):
                    failures[node_id] = reply
                if isinstance(reply, str) or not reply.is_unfinished:
                    return
            failures[node_id] = f"the check of {request.url} took more than {SLOW_CHECK_S:g} s: check the object store"

        await asyncio.gather(*map(ask, nodes))
        return dict(sorted(failures.items()))

    async def check_this_node(self, request: CheckStore) -> StorageReply:
        """Answer another node's check. Raises ObjectStoreError."""
        try:
            with self._stores.using(request.url) as store:
                async with asyncio.timeout(min(request.timeout_s, SLOW_CHECK_S)):
                    await self._check(store.urgent(), request)
        except TimeoutError:
            return StorageReply(is_unfinished=True)
        return StorageReply()

    async def _check(self, store: ObjectStore, request: CheckStore) -> None:
        try:
            await (store.get(request.key, 0, 1) if request.key else self._stores.require_not_emptied(store))
        except MissingObjectError:
            raise ObjectStoreError(
                f"{request.url} lacks an object that another node sees: give all nodes the same store"
            ) from None
        if request.writes:
            await self._require_outside_data_directory(request.url)
            key = await repeated(partial(self._write_probe, store))
            if not [page async for page in store.list_objects(key.rpartition("/")[0]) if page]:
                raise ObjectStoreError(f"{request.url} does not list new objects at once: use another store")
            await store.delete(key)

    async def _require_outside_data_directory(self, url: str) -> None:
        folder, log_dir = Path(url.removeprefix("file://")), Path(self._node.config.log_dir)
        if url.startswith("file:") and await self._node.disk.work(
            lambda: folder.resolve().is_relative_to(log_dir.resolve())
        ):
            raise BackupError(
                f"{url} is inside the data directory {log_dir}, and would be lost with it: choose another"
            )

    async def require_shared(self, url: str) -> None:
        """Check the nodes that have started since their last check. Raises ObjectStoreError, BackupError.

        A node that is down is assumed to see a bucket, but not a folder.
        """
        async with self._lock:
            if self._unchecked(url, fenced=False):
                await self.check_nodes(url)
        if url.startswith("file:") and (down := self._unchecked(url, fenced=True)):
            raise BackupError(f"node {down[0]} is down, and may not see {url}: start or unregister it")

    def _unchecked(self, url: str, *, fenced: bool) -> list[int]:
        return [
            node_id
            for node_id, broker in self._node.metadata.image.brokers.items()
            if broker.fenced == fenced and self._sharing.get(node_id) != (url, broker.broker_epoch)
        ]

    async def _write_probe(self, store: ObjectStore) -> str:
        key = f"{logs_folder(self._node.cluster_id)}/probes/{self._node.random_name()}/probe"
        await store.put(key, b"1")
        return key
