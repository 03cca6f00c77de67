"""Invariants of object storage. They read the simulated store directly, and know what it has lost."""

from collections.abc import Iterator
from math import inf
from uuid import UUID

from ottla.cluster.object_storage.backups.catalog import decode_restore_point
from ottla.cluster.object_storage.chains.object_format import decode_manifest
from ottla.cluster.object_storage.keys import RESTORE_POINTS, ObjectName, RestorePoint
from ottla.common.clock import wall_ms
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.metadata.records import LastRestorePoint
from ottla.kraft.metadata.remote_log import ManifestEntry, ObjectChain, RemoteLog, overlap, without
from ottla.simulator.cluster import SimCluster

UNCOMMITTED_MS = 10_000


class BackupInvariants:
    """Compares each new metadata image with the previous one."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._image = EMPTY_IMAGE
        self._clock_error_ms = 0
        """How wrong a node's clock has been at most."""

    def check_backups(self) -> None:
        """Raise AssertionError if a job has met a bug, or has relied on an object that it should know to be lost."""
        for error in self._cluster.job_errors:
            raise AssertionError(f"an object storage job has failed with {error!r}") from error
        images = [self._image, *(broker.image for broker in self._cluster.brokers())]
        old, image = self._image, max(images, key=lambda image: (image.term, image.offset))
        self._image = image
        clocks = (broker.clock.wall_ms() for broker in self._cluster.brokers())
        self._clock_error_ms = max([self._clock_error_ms, *(abs(time_ms - wall_ms()) for time_ms in clocks)])
        if image.last_restore_point.sequence > old.last_restore_point.sequence:
            self._check_upload(image.last_restore_point)
        if image.last_restore_point != old.last_restore_point and self._cluster.stores.originals:
            self._check_restore_point(image.last_restore_point)
        if old.remote_logs is image.remote_logs or old is EMPTY_IMAGE or not image.continues(old.position):
            return
        for topic_id, logs in image.remote_logs.items():
            for number, log in logs.items():
                before = old.remote_log(topic_id, number)
                # A restore or a search adopts objects as they are.
                if log is not before and before.chains and not before.state:
                    self._check_change(topic_id, before, log)

    def _check_upload(self, last: LastRestorePoint) -> None:
        prefix = f"{last.url}/{RESTORE_POINTS}/{self._image.cluster_id}/{last.sequence}-{last.time_ms}-"
        for object_url in self._cluster.stores.never_intact:
            assert not object_url.startswith(prefix), f"{object_url} is committed, but has not arrived intact"

    def _check_restore_point(self, last: LastRestorePoint) -> None:
        """A healthy backup needs no object that was damaged during its upload, or lost before the last listing."""
        stores, folder = self._cluster.stores, f"{last.url}/{RESTORE_POINTS}/{self._image.cluster_id}/{last.sequence}-"
        if last.is_damaged or last.sources or not last.is_listed(last.listed_ms, 0):
            return
        # A listing before the restore point knows nothing of the uploads that were not committed yet.
        listed_ms = last.listed_ms - self._clock_error_ms - (0 if last.listed_ms >= last.time_ms else UNCOMMITTED_MS)
        for object_url, (data, _) in stores.objects.items():
            point = (
                RestorePoint.parse(object_url.removeprefix(f"{last.url}/")) if object_url.startswith(folder) else None
            )
            if point is None or point.time_ms != last.time_ms or object_url in stores.originals:
                continue
            image = decode_restore_point(memoryview(data), last.url, point).image
            for log in (log for logs in image.remote_logs.values() for log in logs.values()):
                for chain in (chain for chain in log.chains if chain.url == last.url):
                    for lost in self._lost_objects(chain, chain.root, overlap(chain.offsets, log.offsets)):
                        is_known = lost in stores.never_intact or stores.lost_ms.get(lost, inf) < listed_ms
                        assert not is_known, f"the backup counts as healthy, but {point.key} needs the lost {lost}"

    def _check_change(self, topic_id: UUID, before: RemoteLog, log: RemoteLog) -> None:
        name, stores = self._image.topics_by_id[topic_id].name, self._cluster.stores
        for chain in log.chains if stores.never_intact else ():
            earlier = [
                other.offsets for other in before.chains if (other.url, other.folder) == (chain.url, chain.folder)
            ]
            for offsets in without(overlap(chain.offsets, log.offsets), earlier):
                for object_url in stores.never_intact.intersection(self._lost_objects(chain, chain.root, offsets)):
                    raise AssertionError(f"{offsets} of {name} count as uploaded, but {object_url} has never had them")

    def _lost_objects(self, chain: ObjectChain, entry: ManifestEntry, offsets: range) -> Iterator[str]:
        """Yield the objects that lack chunks of these offsets."""
        stores, name = self._cluster.stores, ObjectName.parse(entry.name)
        object_url = f"{chain.url}/{chain.folder}/{entry.name}"
        stored = stores.objects.get(object_url, (b"",))[0]
        original = stores.originals.get(object_url, stored)
        if not overlap(entry.offsets, offsets) or not (name and original):
            return
        if entry.level:
            for child in decode_manifest(memoryview(original)[: name.manifest_bytes], name, object_url):
                for lost in self._lost_objects(chain, child, part := overlap(child.offsets, offsets)):
                    if object_url not in stores.originals or not self._has_substitute(chain, part):
                        yield lost
        else:
            start = name.manifest_bytes + entry.position
            if stored[start : start + entry.stored_bytes] != original[start : start + entry.stored_bytes]:
                yield object_url

    def _has_substitute(self, chain: ObjectChain, offsets: range) -> bool:
        """Without a manifest, readers use any object of the folder, even one that was never committed."""
        stores, folder = self._cluster.stores, f"{chain.url}/{chain.folder}/"
        names = (
            ObjectName.parse(object_url)
            for object_url in stores.objects.keys() - stores.originals
            if folder in object_url
        )
        return any(name and overlap(range(name.base_offset, name.end_offset), offsets) for name in names)
