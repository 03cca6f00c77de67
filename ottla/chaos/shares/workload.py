"""All members of the share group, and a client that follows the group's start offsets."""

import asyncio
from collections.abc import Mapping
from contextlib import closing, suppress

from ottla.chaos.checkers.shares import WORKLOAD_TOPIC, due_records
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.simulated_kafka.router import KafkaRouter
from ottla.chaos.clients.workload import wait_while
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import History, SharesFinished, StartOffsetObserved
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.shares.wire import WireShareConsumer
from ottla.chaos.shares.worker import MemberKilledError, ShareWorker
from ottla.chaos.targets.ports import ChaosTarget
from ottla.client.errors import ClientError
from ottla.client.kafka.errors import raise_for_code
from ottla.cluster.shares.core.partition import BACKOFF
from ottla.cluster.shares.core.records import SharePartitionKey
from ottla.common.concurrency import wait_for_futures
from ottla.wire.messages import describe_share_group_offsets as describing
from ottla.wire.messages import incremental_alter_configs as configs

DESCRIBE_EVERY_S = 1.0
CLOSE_TIMEOUT_S = 5.0
GROUP_RESOURCE = 32


class ShareClients:
    """Runs the members from `start_shares` until `finish_shares`."""

    def __init__(self, scenario: ChaosScenario, target: ChaosTarget, topic: str, recorder: HistoryRecorder) -> None:
        assert scenario.shares is not None
        self.group = f"{topic}-shares"
        self.coordinator_keys: set[str] = set()
        """The keys that choose the share coordinators."""
        self._workload = scenario.shares
        self._target = target
        self._setup = ClientSetup(
            "kafka", "", topic, scenario.workload.partitions, self.group, f"{scenario.seed} shares"
        )._replace(consumer_config=scenario.workload.consumer_config)
        self._recorder = recorder
        self._start_offsets: dict[tuple[str, int], int] = {}
        self._workers: list[ShareWorker] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._stop = asyncio.Event()
        self._last_error = "no member has got them"

    async def start_shares(self, tasks: asyncio.TaskGroup, transactional: Mapping[str, int], timeout_s: float) -> None:
        """Start the members, and wait until all partitions have a start offset. Raises ChaosError, ClientError.

        Each topic of the transactions, given with its number of partitions, gets one more member.
        """
        self._setup = setup = self._setup._replace(bootstrap=self._target.kafka, sockets=self._target.sockets)
        await self._configure_group(reads_committed=bool(transactional))
        members = [setup._replace(kind=kind) for kind in self._workload.members]
        members += [members[0]._replace(topic=topic, partitions=count) for topic, count in transactional.items()]
        for number, member in enumerate(members, 1):
            name = f"share-member-{number}-{member.kind}"
            worker = ShareWorker(
                name, self._label(member.topic), self._workload, f"{setup.seed} {name}", self._recorder
            )
            self._workers.append(worker)
            self._tasks.append(tasks.create_task(self._run_members(member, worker)))
        self._tasks.append(tasks.create_task(self._follow_start_offsets()))
        count = setup.partitions + sum(transactional.values())
        await wait_while(lambda: len(self._start_offsets) < count, timeout_s, self._recorder)
        if len(self._start_offsets) < count:
            raise ChaosError(f"before any fault, {self.group} lacks partitions: {self._last_error}")

    async def finish_shares(self, timeout_s: float) -> None:
        """Wait until the start offsets have passed all records, and close the members. Stop the producers first."""
        recorder = self._recorder
        ends = {
            (topic, partition): offset for topic, partition, offset in sorted(due_records(History(recorder.events)))
        }
        for worker in self._workers:
            worker.is_draining = True
        # A poison record waits through all its delays.
        timeout_s += 2 * self._workload.lock_seconds
        timeout_s += sum(map(BACKOFF.after, range(1, self._workload.delivery_limit))) / 1000
        await wait_while(lambda: any(self._start_offsets[key] <= ends[key] for key in ends), timeout_s, recorder)
        recorder.record(SharesFinished(recorder.now()))
        self._stop.set()
        for worker in self._workers:
            worker.must_close = True
        await wait_for_futures(self._tasks, timeout_s=CLOSE_TIMEOUT_S)
        for task in self._tasks:
            task.cancel()

    def _label(self, topic: str) -> str:
        return WORKLOAD_TOPIC if topic == self._setup.topic else topic

    async def _new_router(self, setup: ClientSetup) -> KafkaRouter:
        router = KafkaRouter(setup)
        if setup.sockets is None:
            await router.refresh_metadata(())
        return router

    async def _configure_group(self, *, reads_committed: bool) -> None:
        settings = {
            "share.record.lock.duration.ms": str(round(1000 * self._workload.lock_seconds)),
            "share.delivery.count.limit": str(self._workload.delivery_limit),
            "share.isolation.level": "read_committed" if reads_committed else "read_uncommitted",
        }
        entries = tuple(configs.AlterableConfig(name=name, value=value) for name, value in settings.items())
        group = configs.AlterConfigsResource(resource_type=GROUP_RESOURCE, resource_name=self.group, configs=entries)
        request = configs.IncrementalAlterConfigsRequest(resources=(group,))
        with closing(await self._new_router(self._setup)) as router:
            # Each node then knows the settings before it delivers a record.
            for node in router.addresses:
                (result,) = (await router.call(node, request, configs.IncrementalAlterConfigsResponse, 1)).responses
                raise_for_code(result.error_code, result.error_message, f"group {self.group}")

    async def _run_members(self, setup: ClientSetup, worker: ShareWorker) -> None:
        """Replace each member that has left or was killed."""
        while not self._stop.is_set():
            worker.must_close = False
            try:
                if setup.kind == "kafka" and setup.sockets is None:
                    # A simulation does not need the extra `ottla[chaos]`.
                    from ottla.chaos.shares.kafka import KafkaShareConsumer

                    await KafkaShareConsumer(setup, worker).consume()
                else:
                    router = await self._new_router(setup._replace(seed=str(worker.rng.random())))
                    await WireShareConsumer(setup, router, worker).consume()
            except* MemberKilledError:
                pass
            except* ClientError as errors:
                self._last_error = str(errors.exceptions[0])
                await asyncio.sleep(DESCRIBE_EVERY_S)

    async def _follow_start_offsets(self) -> None:
        group = describing.DescribeShareGroupOffsetsRequestGroup(group_id=self.group, topics=None)
        request = describing.DescribeShareGroupOffsetsRequest(groups=(group,))
        with closing(await self._new_router(self._setup)) as router:
            while not self._stop.is_set():
                # Faults make requests fail; the next round asks again.
                with suppress(ClientError), router.rerouting():
                    response = await router.call_coordinator(request, describing.DescribeShareGroupOffsetsResponse, 0)
                    raise_for_code(response.groups[0].error_code, None, f"group {self.group}")
                    for topic in response.groups[0].topics:
                        self._note_start_offsets(topic)
                await asyncio.sleep(DESCRIBE_EVERY_S)

    def _note_start_offsets(self, topic: describing.DescribeShareGroupOffsetsResponseTopic) -> None:
        for entry in topic.partitions:
            key = self._label(topic.topic_name), entry.partition_index
            if not entry.error_code and topic.topic_id and entry.start_offset > self._start_offsets.get(key, -1):
                self._start_offsets[key] = entry.start_offset
                self.coordinator_keys.add(SharePartitionKey(self.group, topic.topic_id, key[1]).coordinator_key)
                self._recorder.record(StartOffsetObserved(self._recorder.now(), *key, entry.start_offset))
