"""Keeps a fault with `until_failover` active until the cluster has replaced the node."""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from ottla.chaos.clients.recorded import ClientProgress
from ottla.chaos.observer import ClusterObserver
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario

DOWNTIME_S, KAFKA_DOWNTIME_S = 10.0, 60.0
"""The default limits. Ottla replaces a silent node after about 2 s. Apache Kafka fences a broker after 9 s, and a new
controller gives every broker a new session."""
COMMAND_NOTABLE_S = 0.1
"""The duration of a slower command is shown, because a part of the failover may have happened meanwhile."""
READ_FACTOR = 3
"""Consumers may wait longer by default, because a group may need a session timeout and a rebalance."""
PRODUCER_CONFIG, CONSUMER_CONFIG = {"socket.timeout.ms": "1000"}, {"socket.timeout.ms": "2000"}
"""By default, librdkafka waits a minute for a paused node's response, also for metadata, before it asks another one."""


def with_client_timeouts(scenario: ChaosScenario) -> ChaosScenario:
    """Return a scenario whose librdkafka clients notice a failover, if it waits for one."""
    if not scenario.waits_for_failovers:
        return scenario
    workload = replace(
        scenario.workload,
        producer_config=PRODUCER_CONFIG | scenario.workload.producer_config,
        consumer_config=CONSUMER_CONFIG | scenario.workload.consumer_config,
    )
    return replace(scenario, workload=workload)


def with_downtime_limits(scenario: ChaosScenario, *, is_ottla: bool) -> ChaosScenario:
    """Return a scenario with both limits of downtime, if it waits for failovers. Its own limits stay."""
    if not scenario.waits_for_failovers:
        return scenario
    limit_s = scenario.guarantees.downtime_seconds or (DOWNTIME_S if is_ottla else KAFKA_DOWNTIME_S)
    read_limit_s = scenario.guarantees.read_downtime_seconds or READ_FACTOR * limit_s
    guarantees = replace(scenario.guarantees, downtime_seconds=limit_s, read_downtime_seconds=read_limit_s)
    return replace(scenario, guarantees=guarantees)


def describe_takeover(*, command_s: float, wait_s: float) -> str:
    """Say when other nodes took over: `wait_s` after the end of the fault's command, which took `command_s`."""
    if command_s < COMMAND_NOTABLE_S:
        return f"other nodes took over within {command_s + wait_s:.2f} s"
    when = f"within {wait_s:.2f} s after" if round(wait_s, 2) else "during"
    return f"other nodes took over {when} the fault's command, which ran for {command_s:.2f} s"


class FailoverCheck:
    """Follows one fault: first other nodes must take the node's roles, then every client must be served again.

    A fault that ended after a fixed time would prove nothing: the node itself could serve the clients afterwards.
    """

    def __init__(
        self,
        scenario: ChaosScenario,
        observer: ClusterObserver,
        recorder: HistoryRecorder,
        *,
        producers: Mapping[str, ClientProgress],
        readers: Mapping[str, ClientProgress],
    ) -> None:
        """Prepare the check. The scenario must have both limits of downtime."""
        guarantees = scenario.guarantees
        assert guarantees.downtime_seconds is not None
        assert guarantees.read_downtime_seconds is not None
        self._observer = observer
        self._recorder = recorder
        self._limit_s = guarantees.downtime_seconds
        self._clients = [(producers, self._limit_s), (readers, guarantees.read_downtime_seconds)]
        self._send_interval_s = scenario.workload.partitions / scenario.workload.rate
        self._began_at = recorder.now()
        """Before the fault's command. The fault takes effect at an unknown moment of that command."""
        self._replaced_at: float | None = None
        self.outcome = ""
        """A phrase for the fault's evidence, when the check has ended."""

    async def has_ended(self, node: int, start: float, earliest_end: float) -> bool:
        """Return whether the fault may end, because the failover is complete or has exceeded its limit.

        Limits count from `start`, when the fault's command had returned. Only what clients receive after `earliest_end`
        counts, because earlier responses may have been in flight.
        """
        now = self._recorder.now()
        if self._replaced_at is None:
            if role := await self._observer.role_to_replace(node):
                if now > start + self._limit_s:
                    self.outcome = f"NO FAILOVER within {self._limit_s:g} s"
                    self._report(f"{self._limit_s:g} s after node {node} failed, no other node was {role}")
                return bool(self.outcome)
            self._replaced_at = now
        replaced = describe_takeover(command_s=start - self._began_at, wait_s=self._replaced_at - start)
        unserved = list(self._unserved(start, max(self._replaced_at, earliest_end)))
        for name, partition, deadline in unserved:
            if now > deadline:
                self.outcome = f"{replaced}, but {name} WAITED TOO LONG"
                self._report(f"partition {partition} did not serve {name} in time while node {node} had its fault")
                return True
        if not unserved:
            self.outcome = replaced
        return not unserved

    def _unserved(self, start: float, since: float) -> Iterator[tuple[str, int, float]]:
        """Yield each client and partition without a success since a time, and the end of its allowed downtime."""
        for clients, limit_s in self._clients:
            for name, progress in clients.items():
                for partition, served_at in progress.last.items():
                    if served_at < since:
                        yield name, partition, max(served_at, start) + self._send_interval_s + limit_s

    def _report(self, text: str) -> None:
        self._recorder.record_violation("no-failover", text)
