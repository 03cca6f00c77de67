"""Administrative operations that disturb a running workload. They touch only topics of the test."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.injection import FaultKind, Injection
from ottla.chaos.targets.ports import TEST_RETENTION
from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.common.wording import counted
from ottla.errors import ErrorCode

RETRY_S = 0.25
TRANSFER_S = 1.0
"""The longest wait for a transfer, and the longest pause before the next one."""
SETTING_CHANGES = 3
SETTINGS = {
    "min.insync.replicas": ("1", "2", "3"),
    "segment.bytes": ("300", "1000", "1000000"),
    "retention.ms": ("86400000", "604800000", "-1"),
}


class Reassign(FaultKind):
    """Moves a partition's replica off a node, and back. The first partitions of the transactions' topics follow it."""

    changes = "assignments"

    async def apply_fault(self, injection: Injection) -> str:
        observer, node = injection.observer, injection.nodes[0]
        layouts, loop = observer.layouts, asyncio.get_running_loop()
        partition = max(layouts, key=lambda index: (layouts[index].leader == node, node in layouts[index].replicas))
        # The current layout may still show the previous reassignment, which this one would then make permanent.
        before = observer.original_replicas[partition]
        leaving = node if node in before else before[0]
        # A partition may have only one replica on each host.
        occupied = {other for host in observer.hosts if {*host} & ({*before} - {leaving}) for other in host}
        spare = [other for other in injection.target.ids if other not in (*before, *occupied)]
        moved = (*(replica for replica in before if replica != leaving), *spare[:1])
        await self._move(injection, partition, moved)
        await injection.hold()
        deadline_s = loop.time() + injection.recovery_s
        while layouts[partition].replicas == before and loop.time() < deadline_s and not injection.interrupted.is_set():
            await injection.hold(RETRY_S)
        seen = layouts[partition].replicas
        await self._move(injection, partition, before)
        return f"the replicas of partition {partition} changed from {before} to {seen}" if seen != before else ""

    async def _move(self, injection: Injection, partition: int, replicas: tuple[int, ...]) -> None:
        observer = injection.observer
        for topic, number in {observer.topic: partition, **dict.fromkeys(observer.transaction_topics, 0)}.items():
            await _retry_request(injection, partial(injection.target.admin.reassign, topic, number, replicas))


class TopicChurn(FaultKind):
    """Creates another topic and deletes it."""

    async def apply_fault(self, injection: Injection) -> str:
        topic = f"{injection.observer.topic}-churn-{injection.number}"
        await _create_and_delete(injection, topic, partitions=5)
        return f"{topic} was created and deleted"


class RecreateTopic(FaultKind):
    """Creates another topic, replaces it at once by a new one with the same name, and deletes that."""

    async def apply_fault(self, injection: Injection) -> str:
        topic = f"{injection.observer.topic}-recreated-{injection.number}"
        for _ in range(2):
            await _create_and_delete(injection, topic, partitions=3, seconds=injection.seconds / 2)
        return f"{topic} was created and deleted twice"


class ChangeSettings(FaultKind):
    """Changes settings of the test's topics again and again, and then restores them. No value deletes a record."""

    needs_own_cluster = True
    changes = "settings"

    async def apply_fault(self, injection: Injection) -> str:
        observer, rng = injection.observer, injection.rng
        async with Admin(injection.target.grpc) as admin:
            originals = {
                topic: await _retry_request(injection, partial(admin.topic_configs, topic))
                for topic in (observer.topic, *observer.transaction_topics, *observer.storage_topics)
            }
            for _ in range(SETTING_CHANGES):
                values = {key: rng.choice(choices) for key, choices in SETTINGS.items()}
                for topic in originals:
                    await _retry_request(injection, partial(admin.alter_topic_configs, topic, set_=values))
                await injection.hold(injection.seconds / SETTING_CHANGES)
            for topic, entries in originals.items():
                values = {entry.name: entry.value for entry in entries or () if entry.name in SETTINGS}
                await _retry_request(injection, partial(admin.alter_topic_configs, topic, set_=values))
        return f"{', '.join(SETTINGS)} of {counted(len(originals), 'topic')} were changed {SETTING_CHANGES} times"


class RemoveVoter(FaultKind):
    """Removes a node from the voters of the metadata quorum, restarts it so that it rejoins, and adds it again."""

    needs_own_cluster = True

    async def apply_fault(self, injection: Injection) -> str:
        node = injection.nodes[0]
        if any(node in host[1:] for host in injection.observer.hosts):
            await injection.perform("stop")
            await injection.perform("start")
            return f"node {node} is not a voter, so it was only restarted"
        admin = Admin(injection.target.grpc)
        try:
            await _retry_request(injection, lambda: admin.remove_voter(node), ErrorCode.VOTER_NOT_FOUND)
            await injection.hold()
            await injection.perform("stop")
            await injection.perform("start")
            await _retry_request(injection, lambda: admin.add_voter(node), ErrorCode.DUPLICATE_VOTER)
        finally:
            await admin.close()
        return f"the quorum removed voter {node} and added it again"


class TransferQuorum(FaultKind):
    """Transfers the leadership of the metadata quorum again and again, also to and from nodes with other faults.

    The controller refuses proposals during a transfer, and for a whole election timeout if the target does not answer.
    """

    needs_own_cluster = affects_all = True
    occupies_nodes = False

    async def apply_fault(self, injection: Injection) -> str:
        loop, rng = asyncio.get_running_loop(), injection.rng
        end_s = loop.time() + injection.seconds
        async with Admin(injection.target.grpc) as admin:
            while loop.time() < end_s and not injection.interrupted.is_set():
                # Other faults make transfers fail, and a failed transfer disturbs the controller, too.
                with suppress(ClientError, TimeoutError):
                    async with asyncio.timeout(TRANSFER_S):
                        await admin.transfer_quorum_leadership(rng.choice(injection.observer.hosts)[0])
                await injection.hold(rng.uniform(0, TRANSFER_S))
            leader = await _retry_request(injection, admin.transfer_quorum_leadership)
        return f"the last transfer made node {leader} the leader of the quorum"


async def _create_and_delete(injection: Injection, topic: str, partitions: int, seconds: float | None = None) -> None:
    admin, replicas = injection.target.admin, min(2, len(injection.target.ids))
    create = partial(admin.create_topic, topic, partitions, replicas, TEST_RETENTION)
    await _retry_request(injection, create, ErrorCode.TOPIC_ALREADY_EXISTS)
    await injection.hold(seconds)
    await _retry_request(injection, partial(admin.delete_topic, topic), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


async def _retry_request[T](
    injection: Injection, request: Callable[[], Awaitable[T]], done: ErrorCode | None = None
) -> T | None:
    """Repeat a request while other faults make it fail. The error `done` means that an earlier attempt succeeded."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + injection.recovery_s
    while True:
        try:
            return await request()
        except ClientError as error:
            if error.code == done:
                return None
            if loop.time() > deadline_s or injection.interrupted.is_set():
                raise ChaosError(f"an administrative request has failed: {error}") from error
        await injection.hold(RETRY_S)
