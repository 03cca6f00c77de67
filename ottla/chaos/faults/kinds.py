"""All kinds of faults, by their names in scenario files. docs/reference/scenarios.md describes them."""

from ottla.chaos.faults.administration import (
    ChangeSettings,
    Reassign,
    RecreateTopic,
    RemoveVoter,
    TopicChurn,
    TransferQuorum,
)
from ottla.chaos.faults.data import FileDamage, LoseData
from ottla.chaos.faults.hardware import (
    HELD,
    ClockAtBoot,
    ClockAtOutage,
    ClockJump,
    CutFromBrokers,
    FdLimit,
    HardwareFault,
    HardwareFaultWithRestart,
    LinkFault,
    MemoryPressure,
    NetworkPartition,
    ReadErrors,
    ResponseFault,
)
from ottla.chaos.faults.injection import FaultKind
from ottla.chaos.faults.membership import LoseMajority, NewAddress
from ottla.chaos.faults.outages import OffAfterOutage
from ottla.chaos.faults.processes import CpuPressure, ProcessFault, RollingRestart, Stalls
from ottla.chaos.faults.replicas import DamageAtOutage, DamageAtRestart, Rot

WRONG_CLOCK = "clock readings off by {:.0f} s"
DAY_S = 86_400

KINDS: dict[str, FaultKind] = {
    "kill": ProcessFault("kill", "start"),
    "pause": ProcessFault("pause", "resume"),
    "restart": ProcessFault("stop", "start"),
    "rolling-restart": RollingRestart("stop", "start"),
    "rolling-upgrade": RollingRestart("stop", "upgrade"),
    "cpu-pressure": CpuPressure(),
    "stalls": Stalls(),
    "memory-pressure": MemoryPressure(),
    "power-cut": ProcessFault("power-cut", "start"),
    "off-after-outage": OffAfterOutage(),
    "isolate": NetworkPartition("all"),
    "isolate-outgoing": LinkFault("outgoing", "cut", HELD),
    "isolate-incoming": LinkFault("incoming", "cut", HELD),
    "cut": NetworkPartition("one"),
    "cut-one-way": LinkFault("one-way", "cut", HELD),
    "cut-from-brokers": CutFromBrokers(),
    "bridge": NetworkPartition("bridge"),
    "minority": NetworkPartition("minority"),
    "slow": LinkFault("all", "delay", "messages delayed by {:g} s", 0.01, 0.05, 0.2),
    "throttle": LinkFault("all", "throttle", "messages limited to {:g} bytes/s", 2000, 20_000),
    "wrong-mtu": LinkFault("all", "mtu", "dropped messages of more than {:g} bytes", 1400),
    "breaking-connections": LinkFault("all", "reset", "connections reset", 0.05, 0.3),
    "half-open": LinkFault("all", "half-open", "streams that went silent"),
    "late-responses": ResponseFault("cut", "responses held back"),
    "lost-responses": ResponseFault("reset", "responses lost with their connection", 0.2, 0.5),
    "fd-limit": FdLimit(),
    "full-disk": HardwareFault("full", "operations that found no space"),
    "slow-disk": HardwareFault("slow-sync", "fsyncs delayed by {:g} s", 0.1, 0.5),
    "hanging-disk": HardwareFault("slow-sync", "fsyncs that hung", DAY_S),
    "failing-disk": HardwareFaultWithRestart("failing-sync", "fsyncs that failed"),
    "io-errors": HardwareFaultWithRestart("failing-io", "reads and writes that failed", 0.5, 1),
    "read-errors": ReadErrors(),
    "clock-jump": ClockJump("jump", WRONG_CLOCK, -30 * DAY_S, -10, 10, 30 * DAY_S),
    "clock-at-boot": ClockAtBoot("jump", WRONG_CLOCK, -30 * DAY_S, -30 * DAY_S, 30 * DAY_S),
    "clock-at-outage": ClockAtOutage("jump", WRONG_CLOCK, -30 * DAY_S, -30 * DAY_S, 30 * DAY_S),
    "clock-drift": HardwareFault("drift", "clock readings with a drift of {:+.0%}", -0.5, 0.1, 10),
    "lose-data": LoseData(),
    "lose-majority": LoseMajority(),
    "new-address": NewAddress(),
    "flip-bit": FileDamage("flip"),
    "zero-bytes": FileDamage("zero"),
    "truncate-file": FileDamage("truncate"),
    "delete-file": FileDamage("delete"),
    "rot": Rot(),
    "damage-at-restart": DamageAtRestart(),
    "damage-at-outage": DamageAtOutage(),
    "change-settings": ChangeSettings(),
    "reassign": Reassign(),
    "remove-voter": RemoveVoter(),
    "transfer-quorum": TransferQuorum(),
    "topic-churn": TopicChurn(),
    "recreate-topic": RecreateTopic(),
}
