"""Assembles and runs the parts that talk to object stores."""

import asyncio

from ottla.cluster.object_storage import messages as m
from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.cluster.object_storage.backups.restore_points import RestorePoints
from ottla.cluster.object_storage.backups.restores import restore
from ottla.cluster.object_storage.backups.verification import Verifier
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.cuts import LeaderCuts
from ottla.cluster.object_storage.leaders.retention import Retention
from ottla.cluster.object_storage.leaders.scheduler import LeaderScheduler
from ottla.cluster.object_storage.reads.remote_reader import RemoteReader
from ottla.cluster.object_storage.reads.timestamp_search import TimestampSearch
from ottla.cluster.object_storage.stores import StoreCheck, Stores


class StorageRuntime:
    """Implements `RemoteTier`, and answers other nodes."""

    def __init__(self, node: StorageDependencies, peers: m.StoragePeers) -> None:
        self._node = node
        self.stores = Stores(node)
        self.store_check = StoreCheck(node, self.stores, peers)
        self.catalog = Catalog(node, self.stores)
        self.verifier = Verifier(node, self.catalog, peers)
        self.restore_points = RestorePoints(node, self.catalog, self.store_check, peers)
        chains = ChainStore(self.stores)
        self._commits = RemoteLogCommits(node.controller_client)
        self._cuts = LeaderCuts(node)
        self._retention = Retention(node, chains, self._commits, self._cuts, self.store_check)
        self.leaders = LeaderScheduler(node, chains, self._commits, self._cuts, self._retention)
        self.reader = RemoteReader(node, chains)
        self.read = self.reader.read
        self.offset_for_timestamp = TimestampSearch(chains).offset_for_timestamp
        self.delete_before = self._retention.delete_before

    async def run_object_storage(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._commits.send_changes())
            tasks.create_task(self._retention.run_total_retention())
            tasks.create_task(self.leaders.run_jobs())
            tasks.create_task(self.reader.run_downloads())
            tasks.create_task(self.restore_points.run_backups())

    async def handle_rpc(self, request: m.StorageRequest) -> m.StorageReply:
        """Answer a node. Raises OttlaError."""
        match request:
            case m.CheckStore():
                await self.store_check.check_this_node(request)
            case m.CutStep():
                await self._cuts.take_step(request)
            case m.CollectCut():
                self.leaders.wake.set()
                return m.StorageReply(logs=await self._cuts.collect(request.cut_id))
            case m.EndCut():
                self._cuts.end_cut(request.cut_id)
            case m.CreateRestorePoint():
                return m.StorageReply(restore_point=await self.restore_points.create())
            case m.Restore():
                return await restore(self._node, self.catalog, self.store_check, request)
            case m.ReportLostObject(identity, offset) if partition := self._node.replicas.partitions.get(identity):
                self.leaders.suspect(partition, offset)
            case m.DescribeProblems():
                return m.StorageReply(notes=[*self.restore_points.problems(), *self.leaders.problems()])
        return m.StorageReply()
