"""Object stores in memory, with outages, throttling, slow links, late writes, rollbacks, losses and damage."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from contextvars import Context
from functools import partial
from math import inf

from ottla.cluster.object_storage.backups import garbage_collection, restore_points
from ottla.cluster.object_storage.chains import chain_store, object_format
from ottla.cluster.object_storage.keys import ObjectName, cluster_key
from ottla.cluster.object_storage.leaders import uploads
from ottla.common.clock import wall_ms
from ottla.object_store.store import (
    MissingObjectError,
    ObjectStore,
    ObjectStoreError,
    StoredObject,
    ThrottledError,
    TransientStoreError,
)

LATE_S = 10.0
PACKET_BYTES, HEADER_BYTES = 16 << 10, 100
_LISTING_INTERVAL_MS = restore_points.LISTING_INTERVAL_MS
_SMALL_LIMITS = {
    (uploads, "CHUNK_BYTES"): 400,
    (uploads, "OBJECT_BYTES"): 1000,
    (uploads, "TAIL_REUSE_MS"): 10_000,
    (chain_store, "WINDOW_CHUNKS"): 5,
    (object_format, "FAN_OUT"): 3,
    (restore_points, "COLLECTION_INTERVAL_MS"): 4000,
    (restore_points, "LISTED_WITH_POINT_MAX"): 60,
    (restore_points, "LISTING_INTERVAL_MS"): 5000,
    (restore_points, "LISTING_PAUSE_S"): 1.0,
    (garbage_collection, "MIN_AGE_MS"): 20_000,
}


@contextmanager
def small_objects() -> Iterator[None]:
    """Lower the limits of object storage in this process, so that a short run has deep manifests and collects garbage.

    They are constants and not settings, because no operator should change them.
    """
    originals = {(module, name): getattr(module, name) for module, name in _SMALL_LIMITS}
    try:
        for (module, name), value in _SMALL_LIMITS.items():
            setattr(module, name, value)
        yield
    finally:
        for (module, name), value in originals.items():
            setattr(module, name, value)


def end_frequent_listings() -> None:
    """Within `small_objects`, let an idle cluster be as quiet as a real one."""
    restore_points.LISTING_INTERVAL_MS = _LISTING_INTERVAL_MS


class SimLink:
    """One direction of the link that all nodes share. Transfers take turns, as those of TCP do."""

    def __init__(self) -> None:
        self.bytes_per_s = inf
        self._free_s = 0.0

    async def transfer(self, size: int) -> None:
        """Wait until a message with this many bytes has passed."""
        loop, left = asyncio.get_running_loop(), size + HEADER_BYTES
        while left > 0 and self.bytes_per_s < inf:
            self._free_s = max(self._free_s, loop.time()) + min(left, PACKET_BYTES) / self.bytes_per_s
            left -= PACKET_BYTES
            await asyncio.sleep(self._free_s - loop.time())


class SimObjectStores:
    """All stores of a simulation. Several clusters may share them."""

    def __init__(self, rng: random.Random) -> None:
        self.objects: dict[str, tuple[bytes, int]] = {}
        """Content and modification time, by URL and key."""
        self.requests = Counter[str]()
        self.is_down = False
        self.refused_nodes: set[int] = set()
        """They have wrong credentials."""
        self.sorts_listings = True
        self.latency_s = 0.01
        self.requests_per_s = inf
        """The store answers SlowDown to the requests of all nodes above this rate."""
        self.throttled = 0
        self.uplink, self.downlink = SimLink(), SimLink()
        self._tokens, self._tokens_s = 0.0, -inf
        self.failure_rate = 0.0
        """The share of requests that fail. A third of these take effect nevertheless, and a third do so later."""
        self.damage_rate = 0.0
        """The share of the uploads of records and restore points that are confirmed, but lost or damaged."""
        self.originals: dict[str, bytes] = {}
        """What was uploaded, for the objects that were lost or damaged."""
        self.never_intact: set[str] = set()
        """Those of them whose only damage happened during their upload."""
        self.lost_ms: dict[str, int] = {}
        """When those of them were lost or truncated that a listing can show to be."""
        self._rng = rng

    def damage(self, object_url: str) -> None:
        """Remove an object, truncate it, or flip one of its bits."""
        data, modified_ms = self.objects[object_url]
        self._lose(object_url)
        at = self._rng.randrange(len(data) or 1)
        if rest := self._rng.choice(
            (None, data[:at], data[:at] + bytes(byte ^ 1 for byte in data[at : at + 1]) + data[at + 1 :])
        ):
            self.objects[object_url] = rest, modified_ms
            if len(rest) == len(self.originals[object_url]):
                del self.lost_ms[object_url]

    def roll_back(self, to_ms: int) -> None:
        """Lose the objects that were written after a time, as a failover to an asynchronous replica does.

        The store still knows the cluster. Otherwise an operator would have to act.
        """
        for object_url, (_, modified_ms) in list(self.objects.items()):
            if modified_ms > to_ms and f"/{cluster_key('')}" not in object_url:
                self._lose(object_url)

    def _lose(self, object_url: str) -> None:
        self.originals.setdefault(object_url, self.objects.pop(object_url)[0])
        self.never_intact.discard(object_url)
        self.lost_ms.setdefault(object_url, wall_ms())

    def store_object(self, object_url: str, data: bytes, modified_ms: int) -> None:
        """Carry out an upload."""
        self.objects[object_url] = data, modified_ms
        self.originals.pop(object_url, None)
        self.lost_ms.pop(object_url, None)
        self.never_intact.discard(object_url)
        if self.damage_rate and ObjectName.parse(object_url) and self._rng.random() < self.damage_rate:
            self.damage(object_url)
            self.never_intact.add(object_url)

    def open_store(self, node_id: int, url: str) -> ObjectStore:
        """Return the store of a URL, as a node sees it."""
        return _SimStore(self, node_id, url)

    async def misbehave(self) -> None:
        """Change between health, slowness, throttling, lost requests and outages, until cancelled."""
        self.sorts_listings = self._rng.random() < 0.7
        healthy = self.is_down, self.failure_rate, self.latency_s
        try:
            while True:
                self.is_down = self._rng.random() < 0.1
                self.failure_rate = self._rng.choice((0, 0, 0.01, 0.1))
                self.latency_s = self._rng.choice((0.005, 0.005, 0.05, 0.2))
                self.requests_per_s = self._rng.choice((inf, inf, 100, 10))
                for link in (self.uplink, self.downlink):
                    link.bytes_per_s = self._rng.choice((inf, inf, 200_000, 10_000))
                await asyncio.sleep(self._rng.uniform(0.1, 3))
        finally:
            self.is_down, self.failure_rate, self.latency_s = healthy
            self.requests_per_s = self.uplink.bytes_per_s = self.downlink.bytes_per_s = inf

    async def damage_uploads(self) -> None:
        """Lose or damage some uploads, until cancelled."""
        try:
            while True:
                self.damage_rate = self._rng.choice((0, 0.02, 0.2))
                await asyncio.sleep(self._rng.uniform(0.1, 3))
        finally:
            self.damage_rate = 0.0

    async def go_back_in_time(self) -> None:
        """Roll back by some seconds now and then, until cancelled."""
        while True:
            await asyncio.sleep(self._rng.uniform(3, 15))
            self.roll_back(wall_ms() - self._rng.choice((500, 2000, 8000)))

    async def request[T](self, node_id: int, method: str, object_url: str, effect: Callable[[], T], size: int = 0) -> T:
        """Carry out a request that sends `size` bytes, or fail. Raises ObjectStoreError."""
        self.requests[method] += 1
        await self.uplink.transfer(size)
        await asyncio.sleep(self._rng.uniform(0, self.latency_s))
        if node_id in self.refused_nodes:
            raise ObjectStoreError(f"cannot {method} {object_url}: the store answered 403")
        if self.is_down:
            raise TransientStoreError(f"cannot {method} {object_url}: the store answered 503")
        if not self._take_token():
            self.throttled += 1
            raise ThrottledError(f"cannot {method} {object_url}: the store answered 503 SlowDown")
        if self._rng.random() < self.failure_rate:
            delay_s = self._rng.choice((None, 0, self._rng.uniform(0, LATE_S)))
            if delay_s is not None:
                asyncio.get_running_loop().call_later(delay_s, effect, context=Context())
            raise self._rng.choice((ObjectStoreError, TransientStoreError))(
                f"cannot {method} {object_url}: no response"
            )
        result = effect()
        await asyncio.sleep(self._rng.uniform(0, self.latency_s))
        return result

    def _take_token(self) -> bool:
        if self.requests_per_s == inf:
            return True
        now_s, rate = asyncio.get_running_loop().time(), self.requests_per_s
        self._tokens, self._tokens_s = min(rate, self._tokens + min(now_s - self._tokens_s, 1) * rate), now_s
        has_token = self._tokens >= 1
        self._tokens -= has_token
        return has_token


class _SimStore(ObjectStore):
    def __init__(self, stores: SimObjectStores, node_id: int, url: str) -> None:
        self.url = url
        self._objects = stores.objects
        self._request = partial(stores.request, node_id)
        self._stores = stores

    async def put(self, key: str, data: bytes) -> None:
        object_url, now_ms = f"{self.url}/{key}", wall_ms()
        is_same = object_url in self._stores.originals or self._objects.get(object_url, (data,))[0] == data
        assert is_same, f"{object_url} gets other content (redpanda#9597)"
        await self._request("put", object_url, lambda: self._stores.store_object(object_url, data, now_ms), len(data))

    async def get(self, key: str, start: int, size: int) -> memoryview:
        object_url = f"{self.url}/{key}"
        stored = await self._request("get", object_url, lambda: self._objects.get(object_url))
        if stored is None:
            raise MissingObjectError(f"{object_url} does not exist")
        data = memoryview(stored[0])[start : start + size]
        await self._stores.downlink.transfer(len(data))
        return data

    async def list_objects(self, folder: str) -> AsyncIterator[list[StoredObject]]:
        prefix = f"{self.url}/{folder}/"
        listed = [
            StoredObject(object_url[len(self.url) + 1 :], len(data), modified_ms)
            for object_url, (data, modified_ms) in (await self._request("list", prefix, self._objects.copy)).items()
            if object_url.startswith(prefix)
        ]
        await self._stores.downlink.transfer(sum(len(stored.key) for stored in listed))
        # Most stores sort their keys, but none has to.
        yield sorted(listed) if self._stores.sorts_listings else listed

    async def delete(self, key: str) -> None:
        object_url = f"{self.url}/{key}"
        await self._request("delete", object_url, lambda: self._objects.pop(object_url, None))
