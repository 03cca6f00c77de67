"""The anomalies that the checkers report. Those of the log have the names of Jepsen's Kafka test."""

import msgspec

from ottla.chaos.history import FaultInjected, HistoryEvent

CHECKS = {
    "lost-write": "Every record that was acknowledged or read is still in the log at the end.",
    "duplicate": "No record of an idempotent producer has two offsets.",
    "inconsistent-offsets": "No offset has two values.",
    "G1a": "No consumer reads a record whose send definitely failed or whose transaction aborted.",
    "unexpected-read": "No consumer reads a value that was never sent to that partition.",
    "nonmonotonic-send": "The offsets of an idempotent producer follow the order of its sends.",
    "poll-skip": "No consumer skips a record between two polls.",
    "int-poll-skip": "No consumer skips a record within a poll.",
    "nonmonotonic-poll": "No consumer goes back between two polls, except after a rebalance.",
    "int-nonmonotonic-poll": "No consumer goes back within a poll.",
    "unseen": "Every consumer and every group receives every acknowledged record.",
    "lost-commit": "The next owner of a partition does not start before the committed offset.",
    "overlapping-owners": "No two members of a group own a partition at the same time.",
    "repeated-job": "Pull delivers no record again within its deadline, unless there was more than a planned stop.",
    "nonlinearizable": "A committed offset, a setting of a topic and a key under Get are linearizable registers.",
    "torn-transaction": "A reader that receives one record of a transaction receives all of them.",
    "processed-twice": "No two committed transactions process the same record.",
    "unprocessed": "Committed transactions skip no record of their input.",
    "unfenced-zombie": "No producer commits after a newer one has taken over its transactional id.",
    "G0": "The transactions of one transactional id have the same order in all partitions, and do not interleave.",
    "G1c": "No transaction reads a record that depends on its own writes.",
    "hanging-transaction": "After the faults, the last stable offset of every partition passes the last commit.",
    "redelivery": "A share group never delivers a record whose acceptance or rejection it has confirmed.",
    "overlapping-locks": "No two members of a share group have a lock on the same record.",
    "wrong-delivery-count": "A delivery count grows after each confirmed release, and never exceeds the limit.",
    "skipped-record": "A share group's start offset never moves past a record that it must still deliver.",
    "stuck-record": "After the faults, the start offset of a share group passes every acknowledged record.",
    "unhandled": "Every record of the app is handled, or is a dead letter.",
    "duplicate-effect": "No input of a service that promises exactly-once has more results than it should.",
    "effect-order": "The app handles records with the same key in order.",
    "app-stalled": "After the faults, the service works through its inputs again.",
    "app-pause": "No input of a service waits longer than longest_pause_seconds while its partition is stalled.",
    "app-check": "The app's own function check() raises no exception at the end.",
    "wrong-read": "Compacted, trimmed and tiered topics return what they must keep. Read resumes at its cursor.",
    "wrong-timer": "A cancelled or replaced record never appears, and any other scheduled record or run appears once.",
    "lost-update": "Conditional publishes raise a counter by one each, and none that was ABORTED is stored.",
    "torn-change": "A change that has committed has its job and its timer once, and one that was ABORTED has neither.",
    "wrong-job": "A queue delivers every job, by key in order, within its limits, and none that is finished or paused.",
    "stalled-queue": "After ten calm seconds, an idle worker waits at most 2 s for a job, and 1 s for a confirmation.",
    "wrong-restore": "A restore has every earlier record, whole transactions, and the cause of every effect.",
    "unrepaired": "A damaged replica is repaired automatically.",
    "crash": "No node, app or client exits unexpectedly.",
    "invariant": "The internal state of the simulated brokers is consistent.",
    "no-failover": "During a fault with until_failover, other nodes take over the node's roles and serve all clients.",
    "no-recovery": "All replicas are back in sync after the faults.",
    "slow-recovery": "Every client works again within recovery_seconds after a fault.",
    "no-adaptation": "Ten seconds after the start of a lasting fault, clients are served about as fast as before.",
    "downtime": "No acknowledgement takes longer than downtime_seconds, and no reader waits longer than its limit.",
    "availability": "Every client reaches the required availability on every partition.",
    "throughput": "Outside failovers, every second has at least acks_per_second acknowledgements.",
    "election": "No leader changes, if the scenario has stable_leaders.",
    "judged-slow": "No node is marked as slow, if the scenario has no_slow_nodes.",
}
"""The guarantee that each anomaly violates."""


class Anomaly(msgspec.Struct, frozen=True):
    """A violated guarantee."""

    name: str
    """A key of CHECKS."""
    time: float
    text: str
    proof: tuple[HistoryEvent, ...] = ()
    """The operations that show the violation."""
    host_explains: bool = False
    """A limit of time was missed by less than an overloaded host has cost at that moment, or the host has delayed a
    wait that did not end.
    """
    ids: tuple[str, ...] = ()
    """The inputs of a service that are affected. One anomaly has all of them that belong to the same fault."""
    fault: FaultInjected | None = None
    """The likely cause of an anomaly of a service."""
    in_warm_up: bool = False
    """A limit of time was missed only because of a wait before the first fault."""

    @property
    def is_proof(self) -> bool:
        """Whether the anomaly fails the test. Otherwise it makes the test inconclusive."""
        return not (self.host_explains or self.in_warm_up)
