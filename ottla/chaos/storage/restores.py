"""Restores the backups of a simulated cluster into new clusters, and compares these with the history.

A restore must have every record that was acknowledged before its restore point, all or nothing of each transaction,
nothing of an aborted one, and the cause of every effect.
"""

import asyncio
import math
import random
from collections.abc import AsyncIterator

from msgspec.structs import replace

from ottla.chaos.clients.workload import wait_while
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.nemesis import Nemesis
from ottla.chaos.faults.plan import plan_faults
from ottla.chaos.history import History, PollOp, SendOp, TransactionOp, TransactionWrite, ViolationObserved
from ottla.chaos.observer import ClusterObserver
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario, FaultRule, SimulatorOptions
from ottla.chaos.storage.workload import StorageClients
from ottla.chaos.storage.written_topics import Content, read_partition
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.chaos.transactions.topics import TransactionTopics
from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.common.clock import wall_ms
from ottla.common.wording import counted
from ottla.errors import OttlaError
from ottla.simulator.object_store import end_frequent_listings
from ottla.v1 import admin_pb2 as pb

URL_KEY = "remote.storage.url"
TIMEOUT_S = 90.0
NO_MORE_BACKUPS = {"backup.interval.ms": "100000000", "backup.retention.ms": "100000000"}
FAULT_OF_RESTORE = FaultRule(("power-cut", "lose-data", "pause"), seconds=1.5, once=True)


class RestoreCheck:
    """Call `end_backups` when the clients have stopped, and `check_restores` when the cluster has."""

    def __init__(
        self,
        scenario: ChaosScenario,
        source: SimulatedTarget,
        topic: str,
        storage: StorageClients,
        recorder: HistoryRecorder,
    ) -> None:
        """Check that the scenario has an object store. Raises ChaosError."""
        if not scenario.node_config.get(URL_KEY):
            raise ChaosError(f"`restores` needs backups: set {URL_KEY} in node_config, for example to s3://bucket")
        self._scenario = scenario
        self._source = source
        self._topic = topic
        self._storage = storage
        self._recorder = recorder
        self._rng = random.Random(f"{scenario.seed} restores")
        self._points: list[pb.RestorePoint] = []
        self._listed: list[pb.RestorePoint] = []
        self._last_key = ""

    async def end_backups(self) -> None:
        """Verify the restore points that were written while clients were working, and write an intact last one."""
        history = History(self._recorder.events)
        end_frequent_listings()
        async with Admin(self._source.grpc) as admin:
            try:
                await admin.alter_configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER), set_=NO_MORE_BACKUPS)
                self._last_key = (await self._repaired_point(admin)).key
                self._listed = list((await admin.restore_points()).restore_points)
                for point in self._listed:
                    if point.time_ms > self._wall_ms(history.ready_at) and await self._is_intact(admin, point):
                        self._points.append(point)
                # Damage in an old point makes the controller write a new one. The cluster is idle only after that.
                await wait_while(self._awaits_new_point, TIMEOUT_S, self._recorder)
            except (ClientError, TimeoutError) as error:
                self._report(f"the backup does not work after the faults: {error!r}")

    def _awaits_new_point(self) -> bool:
        points = (broker.image.last_restore_point for broker in self._source.cluster.brokers())
        return any(point.is_damaged or not point.is_listed(point.listed_ms, 0) for point in points)

    async def _repaired_point(self, admin: Admin) -> pb.RestorePoint:
        """Wait for an intact restore point. The store loses no last copy, so the disks must have what it lacks."""
        obstacles = ["the first one was not written and verified"]
        try:
            async with asyncio.timeout(TIMEOUT_S):
                while True:
                    self._delete_damaged_uploads()
                    point = await admin.create_restore_point(TIMEOUT_S)
                    is_intact, status = await self._is_intact(admin, point), await admin.backup_status()
                    for loss in status.losses:
                        self._report(f"a last copy was deleted: {loss.description}")
                    obstacles = [*status.problems]
                    obstacles += [] if is_intact else [f"{point.key} is damaged"]
                    obstacles += [f"{point.key} is partial"] if point.incomplete_partitions else []
                    if status.losses or not obstacles:
                        return point
                    if not is_intact and not status.problems and status.restore_point_ms == point.time_ms:
                        self._report(f"the status shows no problem, although {point.key} is damaged")
                    await asyncio.sleep(1)
        except TimeoutError as error:
            raise TimeoutError(f"no healthy restore point within {TIMEOUT_S:g} s: {'; '.join(obstacles)}") from error

    def _delete_damaged_uploads(self) -> None:
        """Delete the restore points that did not arrive intact, as the status tells an operator to.

        A controller leaves one behind if it stops before it has read it back. Its successor cannot tell it from one
        that was damaged later, so it deletes no unused objects until that point expires, which none does here.
        An invariant checks that no such point is committed.
        """
        stores, url = self._source.cluster.stores, self._scenario.node_config[URL_KEY]
        for object_url in stores.never_intact:
            if RestorePoint.parse(object_url.removeprefix(f"{url}/")):
                stores.objects.pop(object_url, None)

    async def _is_intact(self, admin: Admin, point: pb.RestorePoint) -> bool:
        problems = await admin.verify_restore_point(point.key)
        if not self._source.cluster.stores.originals:
            for problem in problems:
                self._report(f"{point.key} is damaged: {problem}")
        return not problems

    async def check_restores(self) -> None:
        """Restore random restore points, in turn into one node and into three nodes with a fault.

        About half of the restores keep the records in the store.
        """
        # A time selects the newest restore point that is not later, and clocks may have been wrong.
        complete = [
            point
            for point in self._points
            if not point.incomplete_partitions
            and not any(
                other.sequence >= point.sequence and other.time_ms <= point.time_ms and other != point
                for other in self._listed
            )
        ]
        points = self._rng.sample(complete, min(len(complete), self._source.cluster.options.restores))
        for number, point in enumerate(points, self._rng.randrange(2)):
            # The task is awaited at once. It only provides a context in which clients connect to the new cluster.
            await asyncio.create_task(self._check_restore(point, 3 if number % 2 else 1))  # noqa: TID251

    def _wall_ms(self, time: float) -> float:
        """Convert a time of the history."""
        return wall_ms() + 1000 * (time - self._recorder.now())

    def _report(self, problem: str) -> None:
        self._recorder.record_violation("wrong-restore", problem)

    async def _check_restore(self, point: pb.RestorePoint, nodes: int) -> None:
        url, seed = self._scenario.node_config[URL_KEY], self._rng.getrandbits(32)
        scenario = replace(
            self._scenario,
            nodes=nodes,
            seconds=1.5,
            faults=(FAULT_OF_RESTORE,) if nodes > 1 else (),
            node_config=self._scenario.node_config
            | NO_MORE_BACKUPS
            | {URL_KEY: self._rng.choice((url, "gs://new", ""))},
            simulator=SimulatorOptions(yield_chance=self._source.cluster.yield_chance),
        )
        target, recorder = SimulatedTarget(scenario, seed), HistoryRecorder()
        target.cluster.stores = self._source.cluster.stores
        observer, problems = ClusterObserver(target, self._topic, "", recorder), list[str]()
        await target.open()
        try:
            async with asyncio.TaskGroup() as tasks, Admin(target.grpc) as admin:
                watchers = tasks.create_task(target.watch(recorder)), tasks.create_task(observer.run())
                await wait_while(lambda: not all(map(target.has_joined, target.ids)), TIMEOUT_S, recorder)
                reply = await admin.restore(
                    url, cluster_id=point.cluster_id, at_ms=point.time_ms, keep_in_store=bool(seed % 2)
                )
                assert reply.restore_point.key == point.key, (reply, point)
                await Nemesis(scenario, target, observer, recorder).inject_faults(plan_faults(scenario, seed))
                problems += [problem async for problem in self._problems(target.grpc, point)]
                for task in watchers:
                    task.cancel()
        except* (OttlaError, TimeoutError) as errors:
            problems.append(str(errors.exceptions[0]))
        finally:
            await target.close()
        for problem in (*(event.text for event in recorder.events if isinstance(event, ViolationObserved)), *problems):
            self._report(f"after a restore of {point.key} into {counted(nodes, 'node')}, {problem}")

    async def _problems(self, bootstrap: str, point: pb.RestorePoint) -> AsyncIterator[str]:
        history = History(self._recorder.events)
        # A restore point has the time of the controller's clock. The last one was written after all faults.
        has_wrong_time = any(fault.kind.startswith("clock-") for fault in history.faults)
        time_ms = -math.inf if has_wrong_time and point.key != self._last_key else point.time_ms
        async for problem in self._storage.problems(bootstrap, time_ms, TIMEOUT_S):
            yield problem
        for partition in range(self._scenario.workload.partitions):
            if problem := await self._workload_problem(bootstrap, history, partition, time_ms):
                yield problem
        if problem := await self._transaction_problem(bootstrap, history, time_ms):
            yield problem

    async def _workload_problem(self, bootstrap: str, history: History, partition: int, time_ms: float) -> str:
        content = await read_partition(bootstrap, self._topic, partition, TIMEOUT_S)
        restored = {offset: (value or b"").decode() for offset, (_, value) in content.entries.items()}
        polled = (record for poll in history.of_type(PollOp) for record in poll.records if record[0] == partition)
        original = {offset: value for _, offset, value in polled}
        if restored != {offset: value for offset, value in original.items() if offset < content.end}:
            return f"partition {partition} up to offset {content.end} differs from the original"
        values = set(restored.values())
        for send in history.of_type(SendOp):
            is_due = send.partition == partition and send.status == "ok" and self._wall_ms(send.time) < time_ms
            if is_due and send.value not in values:
                return f"{send.value} is missing, although it was acknowledged before the restore point"
        return ""

    async def _transaction_problem(self, bootstrap: str, history: History, time_ms: float) -> str:
        if self._scenario.transactions is None:
            return ""
        partitions = TransactionTopics(self._topic, len(self._scenario.transactions.processors)).partitions
        contents = {partition: await read_partition(bootstrap, *partition, TIMEOUT_S) for partition in partitions}
        for transaction in history.of_type(TransactionOp):
            present = {_is_present(write, contents[write.topic, write.partition]) for write in transaction.writes} - {
                None
            }
            if len(present) > 1:
                return f"only a part of {transaction} is present"
            if True in present and transaction.status == "fail":
                return f"{transaction} is present, although it was aborted"
            if False in present and transaction.status == "ok" and self._wall_ms(transaction.time) < time_ms:
                return f"{transaction} is missing, although it was committed before the restore point"
        return ""


def _is_present(write: TransactionWrite, content: Content) -> bool | None:
    """Return whether a partition has a record. None if it lacks one that may have been deleted or compacted."""
    if any(value == write.value.encode() for _, value in content.entries.values()):
        return True
    is_replaced = any(
        key == write.key.encode() and offset > write.offset for offset, (key, _) in content.entries.items()
    )
    return None if write.offset < content.start or (write.key and is_replaced) else False
