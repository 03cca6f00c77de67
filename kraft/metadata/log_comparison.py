"""Elects a leader by comparing logs, when no running process is known to have all committed records. Pure.

An eligible replica (KIP-966) had all committed records when its process ended. But its disk may have lost the end of
the log since, and the replica cannot tell that from a torn write. So every such election has the same three steps:

1. The controller asks all running replicas for their logs (`cluster/failover/leaderless_watch`).
2. It waits for a limited time for those that could change the result (`find_wait`).
3. It chooses the winner (`choose_winner`): the highest leader epoch, and then the longest log.

A *witness* is an eligible replica that has reported a readable log. The result is *confirmed* if there are two
witnesses, because the better one is complete if at most one node is faulty. One witness is enough if it has stopped
cleanly and its log is unchanged. The best witness then wins: another replica could add only uncommitted records, and
may have missed a deletion.

Otherwise the only witness may have lost records, so a replica that is not eligible wins if its log is better and
contains the witness's. It confirms nothing: records may have been committed without it. Its higher epoch alone proves
nothing either, because committed records of an earlier epoch may have replaced its own (Raft paper, figure 8).

Without a witness the election is unclean. It then needs `unclean.leader.election.enable` or an operator, unless nobody
could do better than the controller: see `LeaderlessPartition.recovers_from_all`.

So a partition usually passes these states (`Awaited` has all). The question is GetLogEnds, the answer LogEnds:

    no witness        waits without a limit for an eligible replica, or for an operator
    not confirmed     waits up to `eligible.leader.wait.ms` for a second witness
    confirmed         waits up to `ANSWER_WAIT_MS` for other eligible replicas that run: their logs may be longer
    elected           RecoverPartitions has made the winner the leader, and the only member of the ISR

This must never happen: a follower truncates a committed record without keeping a copy. So an election that is not
confirmed sets the partition's `unclean_epoch`. `tests/model/replication.pml` checks these rules.
"""

from collections.abc import Collection, Mapping
from enum import Enum
from typing import NamedTuple
from uuid import UUID

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import config_layers, topic_value
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration
from ottla.kraft.metadata.leader_election import Outcome, Winner
from ottla.kraft.metadata.partition_change import RequestedReplicas
from ottla.kraft.metadata.records import NO_LEADER
from ottla.kraft.metadata.replies import ElectedLeader, LeadersElected
from ottla.kraft.metadata.requests import ComparedLogs, RecoverPartitions, ReplicaLog

ANSWER_WAIT_MS = 3000
"""How long an election waits for other replicas to register and to answer."""

Logs = Mapping[int, ReplicaLog | None]
"""The answers by node id; None for a log that is missing or cannot be opened."""


class LeaderlessPartition(NamedTuple):
    """A partition without a leader."""

    topic: str
    topic_id: UUID
    number: int
    registration: PartitionRegistration
    replicas: tuple[int, ...]
    """The replicas whose brokers are registered."""
    unclean_allowed: bool
    """The topic's `unclean.leader.election.enable`."""
    recovers_from_all: bool
    """No replica is eligible, and the best log leads once all replicas have answered (KIP-966, unclean recovery).

    This is so for a single replica, and with `flush.policy=os`, where each crash ends a replica's eligibility.
    """

    @property
    def name(self) -> str:
        """Return `topic-partition` for messages."""
        return f"{self.topic}-{self.number}"

    def has_candidate(self, readable: Collection[int]) -> bool:
        """Return whether the logs of these replicas allow an election without an operator, after a wait."""
        if self.unclean_allowed or self.recovers_from_all:
            return bool(readable)
        return any(replica in readable for replica in self.registration.elr)


class Awaited(Enum):
    """What an election waits for. The values complete "waiting for ..." in a log line that lists nodes."""

    OPERATOR = "an operator's unclean election: all replicas may lack records"
    ELIGIBLE = "a readable log on one of these nodes, which have all records"
    ALL = "all of these nodes, to elect the most complete log"
    SECOND_WITNESS = "one of these nodes, up to eligible.leader.wait.ms, to compare its log with a restarted replica's"
    ANSWERS = "these nodes, up to 3 s, to compare their logs"


class Wait(NamedTuple):
    """Why a partition gets no leader yet."""

    awaited: Awaited
    nodes: tuple[int, ...]


def leaderless_partitions(image: MetadataImage, static: Mapping[str, str]) -> list[LeaderlessPartition]:
    """Return the partitions without a leader. `static` is this node's static configuration."""
    leaderless = []
    for topic, number, partition in image.partitions():
        if partition.leader != NO_LEADER:
            continue
        layers = config_layers(image, topic=topic.name, static=static)
        # A replica with another data directory is not in `last_known_elr`: its real disk may only be unmounted.
        is_only_replica = len(partition.replicas) == 1 and partition.last_known_elr == partition.replicas
        leaderless.append(
            LeaderlessPartition(
                topic.name,
                topic.topic_id,
                number,
                partition,
                replicas=tuple(replica for replica in partition.replicas if replica in image.brokers),
                unclean_allowed=topic_value(layers, "unclean.leader.election.enable"),
                recovers_from_all=not partition.elr
                and (is_only_replica or topic_value(layers, "flush.policy") == "os"),
            )
        )
    return leaderless


def readable_logs(logs: Logs) -> dict[int, ReplicaLog]:
    """Return the answers that describe a log."""
    return {replica: log for replica, log in logs.items() if log is not None}


def find_wait(
    partition: LeaderlessPartition, logs: Logs, running: Collection[int], waited_ms: float, eligible_wait_ms: int
) -> Wait | None:
    """Return what a partition must wait for, or None if these answers elect its leader now.

    Args:
        partition: The partition.
        logs: The answers of its replicas.
        running: The nodes whose processes run, including those that are about to be unfenced.
        waited_ms: For how long the partition has had a candidate (`has_candidate`).
        eligible_wait_ms: The setting `eligible.leader.wait.ms`.
    """
    elr = partition.registration.elr
    absent = tuple(replica for replica in partition.replicas if replica not in logs)
    if not partition.has_candidate(readable_logs(logs)):
        if partition.recovers_from_all:
            return Wait(Awaited.ALL, partition.replicas)
        return Wait(Awaited.ELIGIBLE, elr) if elr else Wait(Awaited.OPERATOR, ())
    if _is_confirmed(partition.registration, logs):
        absent = tuple(replica for replica in absent if replica in running and replica in elr)
    elif partition.unclean_allowed:
        absent = tuple(replica for replica in absent if replica in running)
    elif partition.recovers_from_all and absent:
        return Wait(Awaited.ALL, absent)
    elif (second := tuple(replica for replica in absent if replica in elr)) and waited_ms < eligible_wait_ms:
        return Wait(Awaited.SECOND_WITNESS, second)
    return Wait(Awaited.ANSWERS, absent) if absent and waited_ms < ANSWER_WAIT_MS else None


def _is_confirmed(partition: PartitionRegistration, logs: Logs) -> bool:
    """Return whether the best witness is known to have all committed records."""
    witnesses = {replica: log for replica, log in readable_logs(logs).items() if replica in partition.elr}
    # Only the clean stop of the process that was in sync counts: an earlier crash may have lost records.
    return len(witnesses) > 1 or any(
        (replica, log.clean_stop_epoch) in partition.elr_epochs and not log.is_damaged
        for replica, log in witnesses.items()
    )


def choose_winner(partition: PartitionRegistration, logs: Logs) -> Winner | None:
    """Return the replica with the best log, or None if no log is readable.

    Of equal logs an undamaged one wins, then an eligible one, then the preferred replica.
    """
    readable = {replica: log for replica in partition.replicas if (log := logs.get(replica)) is not None}
    if not readable:
        return None

    def rank(replica: int) -> tuple[object, ...]:
        log = readable[replica]
        # No checksum covers a batch's epoch, so one that has never begun is damage.
        return log.end.epoch <= partition.leader_epoch, log.end, not log.is_damaged, replica in partition.elr

    witnesses = [replica for replica in readable if replica in partition.elr]
    if not witnesses:
        return Winner(max(readable, key=rank), Outcome.UNCLEAN)
    best = max(witnesses, key=rank)
    if _is_confirmed(partition, logs) or len(partition.replicas) == 1:
        return Winner(best, Outcome.CLEAN)
    # A leader that has given up its eligibility because of damage must not get the partition back for its length.
    containing = [replica for replica, log in readable.items() if log.contains(readable[best]) and not log.is_damaged]
    leader = max([best, *containing], key=rank)
    has_passed_over = any(replica not in logs for replica in partition.elr)
    return Winner(leader, Outcome.UNCLEAN if has_passed_over else Outcome.UNCONFIRMED)


def elect_by_logs(draft: Draft, compared: ComparedLogs) -> int | None:
    """Elect the winner of a comparison, and return it.

    Returns None if no log is readable, or if the comparison is outdated: the partition has changed since, or one of
    the brokers was restarted or fenced.
    """
    topic_id, number = compared.topic_id, compared.partition
    partition = draft.find_partition(topic_id, number)
    if partition is None or partition.leader != NO_LEADER or partition.partition_epoch != compared.partition_epoch:
        return None
    for node_id, broker_epoch in compared.broker_epochs.items():
        if node_id not in draft.eligible or draft.known_broker(node_id).broker_epoch != broker_epoch:
            return None
    if (winner := choose_winner(partition, compared.logs)) is None:
        return None
    draft.change(topic_id, number, partition, RequestedReplicas(winner=winner))
    if partition.reassigning and (elected := draft.find_partition(topic_id, number)):
        # The new leader may be the last step that the reassignment waited for.
        draft.change(topic_id, number, elected)
    return winner.leader


def recover_partitions(draft: Draft, request: RecoverPartitions) -> ControllerResult:
    """Elect the winners of these comparisons, and skip those that are outdated."""
    elected = []
    for compared in request.partitions:
        if (leader := elect_by_logs(draft, compared)) is not None:
            topic = draft.delta.topic_name(compared.topic_id) or ""
            elected.append(ElectedLeader(topic=topic, partition=compared.partition, leader=leader))
    return draft.result(LeadersElected(partitions=tuple(elected)))
