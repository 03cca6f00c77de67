"""Assembles and runs the parts that talk to object stores."""

import asyncio

from ottla.cluster.object_storage import messages as m
from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.cluster.object_storage.backups.listings import Listings
from ottla.cluster.object_storage.backups.restore_points import RestorePoints
from ottla.cluster.object_storage.backups.restores import restore
from ottla.cluster.object_storage.backups.verification import Verifier
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.chains.lost_objects import LostObjects
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.cuts import LeaderCuts
from ottla.cluster.object_storage.leaders.downloads import describe_downloads
from ottla.cluster.object_storage.leaders.retention import Retention
from ottla.cluster.object_storage.leaders.scheduler import LeaderScheduler
from ottla.cluster.object_storage.reads.remote_reader import RemoteReader
from ottla.cluster.object_storage.reads.timestamp_search import TimestampSearch
from ottla.cluster.object_storage.stores import StoreCheck, Stores
from ottla.cluster.object_storage.unexpected_errors import UnexpectedErrors


class StorageRuntime:
    """Implements `RemoteTier`, and answers other nodes."""

    def __init__(self, node: StorageDependencies, peers: m.StoragePeers, errors: UnexpectedErrors) -> None:
        self._node = node
        self._errors = errors
        self._peers = peers
        self.stores = Stores(node)
        self.store_check = StoreCheck(node, self.stores, peers)
        self._commits = RemoteLogCommits(node.controller_client, errors)
        lost_objects = LostObjects(node, self.stores)
        self.catalog = Catalog(node, self.stores, self._commits, lost_objects)
        self.verifier = Verifier(node, self.catalog, self._commits, lost_objects)
        listings = Listings(node, self.stores, self._commits, lost_objects)
        self.restore_points = RestorePoints(node, self.catalog, listings, self.store_check, peers, errors)
        chains = ChainStore(self.stores)
        self._cuts = LeaderCuts(node)
        self._retention = Retention(node, chains, self._commits, self._cuts, self.store_check)
        self.leaders = LeaderScheduler(
            node, chains, self._commits, self._cuts, self._retention, self.store_check, errors
        )
        self.reader = RemoteReader(node, chains, self._commits, errors)
        self.read = self.reader.read
        self.offset_for_timestamp = TimestampSearch(chains).offset_for_timestamp
        self.delete_before = self._retention.delete_before

    async def run_object_storage(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for run in (
                self._commits.send_changes,
                self._retention.run_total_retention,
                self.leaders.run_jobs,
                self.reader.run_downloads,
                self.restore_points.run_backups,
            ):
                tasks.create_task(self._errors.keep_running(run))

    async def handle_rpc(self, request: m.StorageRequest) -> m.StorageReply:
        """Answer a node. Raises OttlaError."""
        match request:
            case m.CheckStore():
                return await self.store_check.check_this_node(request)
            case m.CutStep():
                return m.StorageReply(incomplete=await self._cuts.take_step(request))
            case m.CollectCut():
                self.leaders.wake.set()
                return m.StorageReply(logs=await self._cuts.collect(request.cut_id))
            case m.EndCut():
                self._cuts.end_cut(request.cut_id)
            case m.CreateRestorePoint():
                point = await self.restore_points.create()
                losses = await self.catalog.known_losses(self._node.require_url(), point)
                return m.StorageReply(restore_point=point, is_damaged=bool(losses))
            case m.Restore():
                return await restore(self._node, self.catalog, self.store_check, self._peers, request)
            case m.DescribeDownloads():
                return await describe_downloads(self._node)
            case m.DescribeProblems():
                notes = [*self.restore_points.problems(), *self.leaders.problems()]
                return m.StorageReply(notes=notes, about_others=self.restore_points.nodes_without_store())
        return m.StorageReply()
