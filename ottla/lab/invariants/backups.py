"""Invariants of object storage. They read the simulated store directly, and know what it has lost."""

from collections.abc import Iterator
from uuid import UUID

from ottla.cluster.object_storage.chains.object_format import decode_manifest
from ottla.cluster.object_storage.keys import ObjectName
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.metadata.remote_log import ManifestEntry, ObjectChain, RemoteLog, overlap
from ottla.lab.sim_cluster import SimCluster


class BackupInvariants:
    """Compares each new metadata image with the previous one."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._image = EMPTY_IMAGE

    def check_backups(self) -> None:
        """Raise AssertionError if a job has met a bug, or has relied on an object that was never intact."""
        for error in self._cluster.job_errors:
            raise AssertionError(f"an object storage job has failed with {error!r}") from error
        images = [self._image, *(broker.image for broker in self._cluster.brokers())]
        old, image = self._image, max(images, key=lambda image: (image.term, image.offset))
        self._image = image
        if old.remote_logs is image.remote_logs or old is EMPTY_IMAGE or not image.continues(old.position):
            return
        for topic_id, logs in image.remote_logs.items():
            for number, log in logs.items():
                before = old.remote_log(topic_id, number)
                # A restore or a search adopts objects as they are.
                if log is not before and before.chains and not before.state:
                    self._check_change(topic_id, before, log)

    def _check_change(self, topic_id: UUID, before: RemoteLog, log: RemoteLog) -> None:
        name = self._image.topics_by_id[topic_id].name
        freed = [overlap(local, range(log.freed_offset)) for local in log.also_local(before.freed_offset)]
        for chain in log.chains:
            earlier = (
                other.offsets for other in before.chains if (other.url, other.folder) != (chain.url, chain.folder)
            )
            for what, ranges in (("freed", freed), ("replaced", list(earlier))):
                for offsets in ranges:
                    for where in self._never_intact(
                        chain, chain.root, overlap(offsets, overlap(chain.offsets, log.offsets))
                    ):
                        raise AssertionError(f"{offsets} of {name} was {what}, but {where} has never had these records")

    def _never_intact(self, chain: ObjectChain, entry: ManifestEntry, offsets: range) -> Iterator[str]:
        stores, name = self._cluster.stores, ObjectName.parse(entry.name)
        where = f"{chain.url}/{chain.folder}/{entry.name}"
        stored = stores.objects.get(where, (b"",))[0]
        original = stores.originals.get(where, stored)
        if not stores.never_intact or not overlap(entry.offsets, offsets) or not (name and original):
            return
        if entry.level:
            for child in decode_manifest(memoryview(original)[: name.manifest_bytes], name, where):
                yield from self._never_intact(chain, child, overlap(entry.offsets, offsets))
        elif where in stores.never_intact:
            chunk = slice(
                name.manifest_bytes + entry.position, name.manifest_bytes + entry.position + entry.stored_bytes
            )
            if stored[chunk] != original[chunk]:
                yield where
