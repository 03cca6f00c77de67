"""What a leader does about a missing or damaged object: it uploads the records again, or continues without them."""

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore
from ottla.cluster.object_storage.chains.object_format import Chunk, summary
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import ObjectName
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.object_storage.stores import Stores
from ottla.cluster.replication.partition import Partition
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_config import SKIP_KEY
from ottla.kraft.metadata.remote_log import ManifestEntry, ObjectChain
from ottla.node_log import get_logger
from ottla.records.batch import batch_without_records

log = get_logger("object_storage")


def accept_loss(node: StorageDependencies, partition: Partition, entry: ManifestEntry, error: OttlaError) -> Chunk:
    """Return a chunk without records for these offsets, if the operator has allowed that. Raises BackupError."""
    offsets = range(entry.base_offset, entry.end_offset)
    if not node.setting(SKIP_KEY):
        raise BackupError(f"{error}; to continue without its records, set {SKIP_KEY}=true for the cluster") from error
    log.error("records are lost", partition=partition.name, first=offsets[0], last=offsets[-1], reason=str(error))
    return Chunk.of(offsets, entry.append_ms, memoryview(batch_without_records(offsets[-1], -1)), [])


async def intact_chains(stores: Stores, partition: Partition, offset: int) -> tuple[ObjectChain, ...]:
    """Return the chains up to the first lost object from `offset` on, provided that the local log has the rest.

    Raises ObjectStoreError.
    """
    # A cached manifest could hide the damage.
    remote, chains = partition.remote, ChainStore(stores)
    async for chain, entry in chains.chunks_between(remote, offset, remote.end_offset):
        try:
            await chains.manifest(chain, entry.name)
            await chains.read_chunk(chain, entry)
        except LOST as error:
            with stores.using(chain.url) as store:
                await stores.require_not_emptied(store)
            log.error("an object is lost", partition=partition.name, error=str(error))
            if not partition.has_remote_part:
                return ()
            name = ObjectName.parse(entry.name)
            end = min(entry.base_offset, name.base_offset if name else 0)
            if end >= partition.log.local_start_offset:
                async for previous, last in chains.chunks_between(remote, end - 1, end):
                    root = summary(last.name, await chains.manifest(previous, last.name))
                    return *remote.chains[: remote.chains.index(previous)], replace(previous, root=root)
            break
    return remote.chains
