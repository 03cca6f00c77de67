"""Runs a broker: it joins its cluster, serves, and moves its leaderships away before it stops."""

import asyncio

from ottla.cluster.membership.lineage import LeftBehindError
from ottla.cluster.membership.old_levels import ask_for_lowest_level
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.peer_service import BrokerPeerService
from ottla.common.commands import command_line
from ottla.common.concurrency import run_uncancelled
from ottla.common.node_log import get_logger
from ottla.kraft import recovery
from ottla.kraft.metadata.effective_config import ignored_static
from ottla.kraft.metadata.errors import UnsupportedMetadataLevelError
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL

log = get_logger("broker")

ACKNOWLEDGE_S = 5.0
"""How long consumers may acknowledge their outstanding records before this node stops."""


class Lifecycle:
    """Runs the parts of a broker. Use `run_broker` in a task; `stop` requests a controlled shutdown."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._stop_requested = asyncio.Event()

    async def run_broker(self) -> None:
        """Run until `stop` and the controlled shutdown are complete. Raises errors that make the node unusable."""
        broker = self._broker
        await broker.environment.network.serve(BrokerPeerService(broker))
        try:
            async with asyncio.TaskGroup() as tasks:
                running = [
                    tasks.create_task(work)
                    for work in (
                        broker.driver.run_raft(),
                        broker.links.maintain_links(),
                        broker.controller.run_controller(),
                        broker.leaderless.watch_leaderless(),
                        broker.directory.run_removals(),
                        broker.replicas.run_replication(),
                        broker.disk_stalls.watch_syncs(),
                        broker.health_monitor.run_measurements(),
                        broker.follower.follow_metadata(),
                        broker.log_replacement.run_replacements(),
                        *(service.run_coordinators() for service in broker.coordinator_services),
                        broker.producer_ids.request_blocks(),
                        broker.transactions.marker_sender.send_markers(),
                        broker.messaging.publish.rounds.run_rounds(),
                        broker.messaging.key_indexes.run_indexes(),
                        broker.messaging.get_leader.confirmations.run_when_needed(),
                        broker.housekeeping.run_housekeeping(),
                        broker.housekeeping.run_checkpoints(
                            broker.environment.recovery_cost_max, lambda: broker.clock.is_compared
                        ),
                        broker.finished.run_retention(broker.config.log_retention_check_interval_ms),
                        broker.repairs.run_repairs(),
                        broker.scrub.run_scrubs(),
                        broker.object_storage.run_when_needed(),
                        broker.messaging.deliveries.run_consumers(),
                        broker.messaging.retry_log_deleter.run_deletions(),
                        broker.messaging.member_notifier.run_member_sweeps(),
                        broker.control_service.run_sweeps(),
                        self._join_cluster(),
                    )
                ]
                await self._stop_requested.wait()
                await self._leave()
                for task in running:
                    task.cancel()
        finally:
            await run_uncancelled(self._close())

    async def _close(self) -> None:
        broker = self._broker
        await broker.environment.network.close()
        await broker.replicas.save_high_watermarks()
        # After a crash, the start has dated the last records by a clock that may be wrong: the next one does it again.
        is_clean = broker.directory.was_clean or broker.clock.is_compared
        await broker.directory.close(clean=is_clean, broker_epoch=broker.incarnation.broker_epoch)

    def stop(self) -> None:
        """Request a controlled shutdown: leaderships move first."""
        self._stop_requested.set()

    async def _join_cluster(self) -> None:
        """Join the quorum, register, then follow the metadata."""
        broker = self._broker
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(broker.joiner.maintain_membership())
            tasks.create_task(self._check_foreign_voters())
            while not broker.lease.registered.is_set():
                try:
                    await broker.lease.register_broker()
                except UnsupportedMetadataLevelError:
                    await ask_for_lowest_level(broker.metadata, broker.controller_client)
                    if broker.image.metadata_level > LATEST_METADATA_LEVEL:
                        raise
            await broker.metadata.applied(broker.incarnation.broker_epoch)
            tasks.create_task(broker.lease.run_lease_renewals())
            # The node may be unfenced from now on, and report that it serves while it waits for the disk.
            broker.authorizer.mark_loaded()
            await broker.directory.set_cluster_id(broker.image.cluster_id)
            self._log_ignored_settings()
            broker.follower.start_following()

    def _log_ignored_settings(self) -> None:
        static = self._broker.config.static
        for key in ignored_static(self._broker.image, static):
            command = command_line("ottla cluster configs --set {}", f"{key}={static[key]}")
            log.warning(
                "setting ignored: the cluster has its own value, set when it was created or later",
                key=key,
                here=static[key],
                to_change_it=f"`{command}`",
            )

    async def _check_foreign_voters(self) -> None:
        try:
            await self._broker.foreign_voters.run_voter_checks()
        except LeftBehindError:
            await recovery.mark_left_behind(self._broker.environment.disk)
            raise

    async def _leave(self) -> None:
        """Hand over the partition leaderships, then the quorum leadership."""
        broker = self._broker
        await broker.messaging.deliveries.close(ACKNOWLEDGE_S)
        timeout_s = broker.config.controlled_shutdown_timeout_ms / 1000
        if timeout_s <= 0 or not broker.lease.registered.is_set():
            return
        log.info("stopping: leaderships move first")
        broker.lease.leave()
        if not await broker.lease.released(timeout_s):
            log.warning("timed out while moving partition leaderships to other nodes; stopping anyway")
        await broker.quorum_port.hand_over()
