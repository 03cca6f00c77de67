"""A running cluster for tests of other programs: addresses, topics, faults, and conditions to wait for."""

import asyncio
import inspect
import itertools
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from ottla.client.errors import BrokerError
from ottla.client.json_records import JsonRecord, decode, encode
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.common.clock import real_time
from ottla.common.durations import Duration, seconds
from ottla.common.wording import counted
from ottla.errors import ErrorCode, OttlaError
from ottla.records.key_partition import partition_for_key
from ottla.test_cluster.active_fault import ActiveFault
from ottla.test_cluster.faults import Cut, Fault, FullDisk, Intercept, Isolate, Kill, Pause, PowerCut, Slow
from ottla.test_cluster.interception import Interception, Reply
from ottla.test_cluster.loop_thread import LoopThread
from ottla.test_cluster.nodes import Nodes, PartitionInfo
from ottla.test_cluster.topics import TopicClient
from ottla.test_cluster.users import ClusterUser, ClusterUsers
from ottla.test_cluster.waiting import ConditionWait, TimedOutError, condition_source

__tracebackhide__ = True
"""Makes pytest report the line of the test instead of a line in this module."""


TIMEOUT_S, SEND_TIMEOUT_S = 10.0, 30.0
NAME_MAX = 60
Value = bytes | str | None | Mapping[str, Any]


class UnknownPartitionError(OttlaError):
    """The partition does not exist."""

    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class Cluster:
    """A running cluster, of three real nodes by default. Its methods may be called from any thread."""

    def __init__(
        self,
        thread: LoopThread,
        nodes: Nodes,
        clients: TopicClient,
        grpc: str,
        kafka: str,
        name: str,
        numbers: Iterator[int | str] | None = None,
        users: ClusterUsers | None = None,
        librdkafka: Mapping[str, Any] | None = None,
    ) -> None:
        self._users = users
        """None unless the cluster is secure."""
        self._librdkafka = librdkafka
        self.grpc = grpc
        """The bootstrap addresses for Ottla's clients."""
        self.kafka = kafka
        """The bootstrap addresses for Kafka clients."""
        self._thread = thread
        self._nodes = nodes
        self._clients = clients
        self.name = re.sub(r"[^a-zA-Z0-9._-]+", "-", name)[:NAME_MAX].strip("-") or "test"
        """The prefix of generated names."""
        self._numbers = numbers or itertools.count(1)
        """The suffixes of generated names."""
        self._seen: dict[str, object] = {}
        self.groups: set[str] = set()
        """The groups that were created or queried here."""

    def __repr__(self) -> str:
        return f"<Cluster of nodes {', '.join(map(str, self.nodes))} at {self.kafka}>"

    def named(self, name: str) -> Cluster:
        """Return the same cluster with another prefix for generated topic and group names.

        Args:
            name: The prefix.
        """
        return Cluster(
            thread=self._thread,
            nodes=self._nodes,
            clients=self._clients,
            grpc=self.grpc,
            kafka=self.kafka,
            name=name,
            numbers=self._numbers,
            users=self._users,
            librdkafka=self._librdkafka,
        )

    def __reduce__(self) -> NoReturn:
        """Refuse to be pickled: other processes can only connect to the cluster."""
        raise TypeError("a cluster object cannot be pickled; pass its address, `cluster.kafka`, to the other process")

    @property
    def nodes(self) -> Sequence[int]:
        """Return the ids of all nodes."""
        return self._nodes.ids

    # Users.

    @property
    def is_secure(self) -> bool:
        """Whether the cluster was created with TLS and users; never true for an external one."""
        return self._users is not None

    @property
    def librdkafka(self) -> dict[str, Any]:
        """The settings for confluent-kafka: the addresses, and the login of the admin or of OTTLA_CLIENT_CONFIG."""
        if self._users is not None:
            return self._users.admin.librdkafka
        return dict(self._librdkafka or {"bootstrap.servers": self.kafka})

    def user(self, name: str | None = None) -> ClusterUser:
        """Return a user of a secure cluster, and create it on first use.

        A new user has no rights until its `allow` is called. `user("admin")` may do everything.

        Args:
            name: By default, a new user with a generated name.

        Raises:
            OttlaError: The cluster is not secure, or the name is invalid.
        """
        if self._users is None:
            raise OttlaError(
                "this cluster has no users: mark the test with @pytest.mark.ottla(secure=True), or pass secure=True to "
                "ottla.Embedded"
            )
        return self._users.user_named(name or f"{self.name.lstrip('.')}-user-{next(self._numbers)}")

    # Topics, groups, records.

    def topic(
        self,
        name: str | None = None,
        *,
        partitions: int = 1,
        replication_factor: int | None = None,
        configs: Mapping[str, str | int] | None = None,
    ) -> str:
        """Create a topic and return its name.

        Args:
            name: By default, a generated name that is not in use.
            partitions: The number of partitions.
            replication_factor: By default three, or the number of nodes if that is lower.
            configs: Settings of the topic, with Kafka's names.

        Raises:
            BrokerError: The named topic exists already, or a setting is invalid.
        """
        replicas = replication_factor or min(3, len(self.nodes))
        texts = {key: _setting(value) for key, value in (configs or {}).items()}
        while True:
            topic = name or f"{self.name}-{next(self._numbers)}"
            creation = self._clients.create_topic(topic, partitions, replicas, texts)
            try:
                self._thread.run(creation)
            except BrokerError as error:
                # The data directory may contain topics of an earlier run.
                if name or error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                    raise
            else:
                return topic

    def group(self) -> str:
        """Return a group id that is not in use."""
        group_id = f"{self.name}-group-{next(self._numbers)}"
        self.groups.add(group_id)
        return group_id

    def send(
        self,
        topic: str,
        values: Iterable[Value | tuple[Value, Value]],
        *,
        at: datetime | None = None,
        timeout: Duration = SEND_TIMEOUT_S,
    ) -> None:
        """Send records, and wait until all in-sync replicas have them.

        Args:
            topic: The topic's name.
            values: Values, or pairs of a key and a value. Text is sent as UTF-8, a mapping as JSON.
            at: The timestamp of the records, by default now. Retention ignores it and counts from now.
            timeout: How long to wait for the acknowledgements.

        Raises:
            TimedOutError: Not all records were acknowledged in time. They may still arrive.
        """
        if isinstance(values, str | bytes | Mapping):
            raise OttlaError(f"{values!r:.60} is one record; `send` takes a list of them: [{values!r:.60}]")
        pairs = [value if isinstance(value, tuple) else (None, value) for value in values]
        time_ms = None if at is None else int(at.timestamp() * 1000)
        records = [JsonRecord(topic, _bytes(value), _bytes(key), timestamp_ms=time_ms) for key, value in pairs]
        self._thread.run(self._send(topic, records, seconds(timeout, "send(timeout)")))

    async def _send(self, topic: str, records: Sequence[JsonRecord], timeout_s: float) -> None:
        try:
            async with asyncio.timeout(timeout_s):
                await self._clients.send(records)
        except TimeoutError:
            known = (await self._nodes.state()).partitions.items()
            states = {partition.partition: state for partition, state in known if partition.topic == topic}
            raise TimedOutError(
                f"after {timeout_s:g} s the in-sync replicas of {topic} have not acknowledged the "
                f"{counted(len(records), 'record')}; partitions: {states}"
            ) from None

    def read(self, topic: str, count: int | None = None, *, timeout: Duration = TIMEOUT_S) -> list[ConsumerRecord]:
        """Return the first records of a topic, in order within each partition.

        Args:
            topic: The topic's name.
            count: How many records to wait for, even if the topic does not exist yet. By default, all that it has now.
            timeout: How long to wait for them.

        Raises:
            TimedOutError: Too few records have arrived. The message says how many.
        """
        return self._thread.run(self._clients.read(topic, count, seconds(timeout, "read(timeout)")))

    def seed(self, file: str | Path, topic: str | None = None) -> int:
        """Send the records of a file, and return their number.

        Args:
            file: JSON lines, as `ottla consume --json` prints them.
            topic: Overrides the topics in the file.

        Raises:
            ClientError: A line is invalid. The message names the first one.
        """
        lines = Path(file).read_bytes().splitlines()
        decoded = (decode(line, topic or "") for line in lines if line.strip())
        records = [record._replace(topic=topic or record.topic) for record in decoded]
        self._thread.run(self._clients.send(records))
        return len(records)

    def snapshot(self, topic: str, file: str | Path) -> int:
        """Write all current records of a topic to a file that `seed` can read.

        Args:
            topic: The name of the topic.
            file: The file to write, as JSON lines.

        Returns:
            The number of records.
        """
        records = self.read(topic)
        Path(file).write_bytes(b"".join(encode(record) + b"\n" for record in records))
        return len(records)

    # State of the cluster.

    def leader_of(self, topic: str, partition: int = 0, *, key: bytes | str | None = None) -> int:
        """Return the node that leads a partition, or the partition of a key; -1 while there is no leader.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            key: Selects the partition by a record's key instead.
        """
        topic_partition = self._partition(topic, partition, key)
        return self._observe(
            f"leader_of({topic_partition.topic}-{topic_partition.partition})", self._state(topic_partition).leader
        )

    def in_sync(self, topic: str) -> bool:
        """Return whether every partition of a topic has a leader, and all its replicas are in sync.

        Args:
            topic: The name of the topic.
        """
        partitions = {
            partition.partition: state for partition, state in self._partitions().items() if partition.topic == topic
        }
        self._observe(f"partitions of {topic}", partitions)
        return bool(partitions) and all(
            state.leader >= 0 and set(state.isr) == set(state.replicas) for state in partitions.values()
        )

    def committed(self, group: str) -> dict[TopicPartition, int]:
        """Return the committed offsets of a group by partition. Each is the offset of the next record to read.

        Args:
            group: The id of the consumer group.
        """
        self.groups.add(group)
        facts = self._thread.run(self._clients.group(group))
        offsets = (
            {}
            if facts is None
            else {
                partition.topic_partition: partition.committed
                for partition in facts.partitions
                if partition.committed >= 0
            }
        )
        return self._observe(f"committed({group})", offsets)

    def lag(self, group: str) -> int:
        """Return how many records a group has not committed yet, or -1 while that is unknown.

        It is unknown while the group reads no partitions, or one of them has no leader.

        Args:
            group: The id of the consumer group.
        """
        self.groups.add(group)
        facts = self._thread.run(self._clients.group(group))
        if (
            facts is None
            or not facts.partitions
            or any(partition.exists and partition.end < 0 for partition in facts.partitions)
        ):
            return self._observe(f"lag({group})", -1)
        lags = {
            partition.topic_partition: max(0, partition.end - max(partition.committed, partition.start))
            for partition in facts.partitions
        }
        self._observe(f"lag({group}) by partition", lags)
        return sum(lags.values())

    def diagnosis(self) -> dict[str, list[str]]:
        """Describe the state of the groups that were used here or read topics created here. Raises TimeoutError."""
        return self._thread.run(self._clients.diagnosis(self.groups, self.name))

    def wait_until(self, condition: Callable[[], object], *, timeout: Duration = TIMEOUT_S, what: str = "") -> None:
        """Wait until a condition is true. Coroutines use `until`.

        Args:
            condition: A function that is called repeatedly.
            timeout: How long to wait.
            what: Describes the condition in the error. By default, its source text does.

        Raises:
            TimedOutError: The condition is still false. The message has the last values seen.
        """
        waiting = ConditionWait(what or condition_source(condition), seconds(timeout, "timeout"))
        while True:
            self._seen.clear()
            result = condition()
            if inspect.isawaitable(result):
                if inspect.iscoroutine(result):
                    result.close()  # Python would warn that it was never awaited.
                raise OttlaError(
                    "the condition returned a coroutine, which is always true; write `await cluster.until(...)`"
                )
            waiting.record_obstacle(self._obstacle(result))
            if waiting.over:
                return
            real_time.sleep(waiting.pause_s)

    async def until(
        self, condition: Callable[[], object | Awaitable[object]], *, timeout: Duration = TIMEOUT_S, what: str = ""
    ) -> None:
        """Wait as `wait_until` does, without blocking the event loop.

        Args:
            condition: A plain or async function that is called repeatedly.
            timeout: How long to wait.
            what: Describes the condition in the error. By default, its source text does.

        Raises:
            TimedOutError: The condition is still false.
        """
        waiting = ConditionWait(what or condition_source(condition), seconds(timeout, "timeout"))
        while True:
            self._seen.clear()
            result = condition()
            waiting.record_obstacle(self._obstacle(await result if inspect.isawaitable(result) else result))
            if waiting.over:
                return
            await self._thread.run_beside(asyncio.sleep(waiting.pause_s))

    # Faults.

    def kill(self, *nodes: int) -> ActiveFault[Kill]:
        """Kill nodes at once. They start again at the end of the block.

        Args:
            *nodes: The ids of the nodes.
        """
        victims = self._require_nodes(nodes)
        named = ", ".join(map(str, victims))
        return self._inject_fault(Kill(self._nodes, *victims), f"node {named} is killed")

    def pause(self, node: int) -> ActiveFault[Pause]:
        """Freeze a node but keep its connections open, as a long garbage collection or a frozen machine does.

        Args:
            node: The id of the node.
        """
        (victim,) = self._require_nodes([node])
        return self._inject_fault(Pause(self._nodes, victim), f"node {victim} is paused")

    def isolate(self, node: int) -> ActiveFault[Isolate]:
        """Cut a node off from all other nodes. Clients can still reach it.

        Args:
            node: The id of the node.
        """
        (victim,) = self._require_nodes([node])
        return self._inject_fault(Isolate(self._nodes, victim), f"node {victim} is cut off")

    def cut(self, one: int, other: int) -> ActiveFault[Cut]:
        """Cut the connection between two nodes.

        Args:
            one: The id of the first node.
            other: The id of the second node.
        """
        if len(self._require_nodes([one, other])) < 2:
            raise OttlaError(f"node {one} cannot be cut from itself; name two nodes")
        return self._inject_fault(Cut(self._nodes, one, other), f"the link between nodes {one} and {other} is cut")

    def slow(self, node: int, delay_ms: float) -> ActiveFault[Slow]:
        """Delay all traffic between a node and the other nodes.

        Args:
            node: The id of the node.
            delay_ms: The added delay, in milliseconds.
        """
        (victim,) = self._require_nodes([node])
        if delay_ms < 0:
            raise OttlaError(f"delay_ms={delay_ms:g} is not a delay; it cannot be less than 0")
        fault = Slow(self._nodes, victim, delay_ms / 1000)
        return self._inject_fault(fault, f"the traffic of node {victim} is delayed by {delay_ms:g} ms")

    def full_disk(self, node: int) -> ActiveFault[FullDisk]:
        """Fill the disk of a node, so that it cannot store more records.

        Args:
            node: The id of the node.
        """
        (victim,) = self._require_nodes([node])
        return self._inject_fault(FullDisk(self._nodes, victim), f"the disk of node {victim} is full")

    def power_cut(self) -> ActiveFault[PowerCut]:
        """Cut the power of all machines. Data that was not yet synced to disk is lost."""
        return self._inject_fault(PowerCut(self._nodes), "the power is cut")

    def intercept(
        self,
        api: str,
        *,
        error: ErrorCode | str | int | None = None,
        delay_ms: float | None = None,
        drop: bool = False,
        client_id: str | None = None,
        times: int | None = None,
    ) -> ActiveFault[Intercept]:
        """Give requests of Kafka clients another response. Clients of Ottla are not affected.

            with cluster.intercept("Produce", error="NOT_ENOUGH_REPLICAS", times=2) as hits:

        Pass exactly one of `error`, `delay_ms` and `drop`. A Fetch that is already waiting for records when the block
        begins may still get its normal response.

        Args:
            api: Kafka's name of the request.
            error: Refuse the request with this error instead of processing it.
            delay_ms: Process the request and delay the response. A delay longer than the client's timeout simulates a
                node that never responds.
            drop: Process the request and close the connection, as a node does that dies before it responds.
            client_id: Intercept only the requests of this client.
            times: Intercept at most this many requests.

        Returns:
            A fault whose block gets an object with the `count` of the intercepted requests.
        """
        interception = Interception(api, Reply.of(error, delay_ms, drop), client_id, times)
        return self._inject_fault(Intercept(self._nodes, interception), str(interception))

    def kill_leader(self, topic: str, partition: int = 0, *, key: bytes | str | None = None) -> ActiveFault[Kill]:
        """Kill the leader of a partition. Another replica takes over.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            key: Selects the partition by a record's key instead.
        """
        return self.kill(self._leader(topic, partition, key))

    def kill_controller(self) -> ActiveFault[Kill]:
        """Kill the active controller. Another node takes over."""
        self.wait_until(lambda: self.controller >= 0, what="there is a controller")
        return self.kill(self.controller)

    def move_leader(self, topic: str, partition: int = 0, *, to: int | None = None) -> int:
        """Move the leadership of a partition without a fault, and return the new leader.

        Args:
            topic: The topic's name.
            partition: The partition's number.
            to: The new leader. By default, another in-sync replica.
        """
        topic_partition = self._partition(topic, partition, None)
        state = self._state(topic_partition)
        others = [node for node in state.isr if node != state.leader]
        target = to if to is not None else next(iter(others), state.leader)
        self._thread.run(self._clients.move_leader(topic_partition, target, state.replicas))
        self.wait_until(lambda: self.leader_of(topic, partition) == target)
        return target

    @property
    def controller(self) -> int:
        """Return the id of the active controller, or -1 while there is none."""
        return self._observe("controller", self._thread.run(self._nodes.state()).controller)

    # Internals.

    def _inject_fault[F: Fault](self, fault: F, what: str) -> ActiveFault[F]:
        return ActiveFault(self._thread, self._nodes, fault, what)

    def _require_nodes(self, nodes: Iterable[int]) -> list[int]:
        requested = list(nodes)
        known = ", ".join(map(str, self._nodes.ids))
        if not requested:
            raise OttlaError(f"no node is named; there are {known}")
        for node in requested:
            if node not in self._nodes.ids:
                raise OttlaError(f"there is no node {node!r}; there are {known}")
        return list(dict.fromkeys(requested))

    def _leader(self, topic: str, partition: int, key: bytes | str | None) -> int:
        self.wait_until(lambda: self.leader_of(topic, partition, key=key) >= 0)
        return self.leader_of(topic, partition, key=key)

    def _partitions(self) -> Mapping[TopicPartition, PartitionInfo]:
        return self._thread.run(self._nodes.state()).partitions

    def _partition(self, topic: str, partition: int, key: bytes | str | None) -> TopicPartition:
        if key is None:
            return TopicPartition(topic, partition)
        count = sum(known.topic == topic for known in self._partitions())
        data = key.encode() if isinstance(key, str) else key
        return TopicPartition(topic, partition_for_key(data, max(count, 1)))

    def _state(self, topic_partition: TopicPartition) -> PartitionInfo:
        state = self._partitions().get(topic_partition)
        if state is None:
            raise UnknownPartitionError(
                f"there is no partition {topic_partition.partition} of topic {topic_partition.topic!r}; "
                "`topic(partitions=...)` creates it"
            )
        return state

    def _observe[T](self, what: str, value: T) -> T:
        self._seen[what] = value
        return value

    def _obstacle(self, result: object) -> str:
        if result:
            return ""
        return "; ".join(f"{what} = {value!r}" for what, value in self._seen.items()) or repr(result)


def _bytes(value: Value) -> bytes | None:
    if isinstance(value, Mapping):
        return msgspec.json.encode(value)
    return value.encode() if isinstance(value, str) else value


def _setting(value: str | int) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
