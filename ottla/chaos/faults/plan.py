"""Turns the fault rules of a scenario into a schedule. The same seed gives the same schedule on every cluster."""

import itertools
import random
from collections.abc import Sequence
from typing import NamedTuple

from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.data import LoseData
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.faults.membership import LoseMajority
from ottla.chaos.faults.outages import OffAfterOutage
from ottla.chaos.faults.replicas import DamageReplica
from ottla.chaos.scenario import (
    APP_FAULTS,
    APP_ROLE,
    SESSION_MARGIN_S,
    AppWorkload,
    ChaosScenario,
    FaultMoment,
    FaultRule,
    ReplicaDamage,
)

FIRST_AT_S = 2.0
FAILOVER_SHARE = 0.25
"""A failover is expected to take this share of the allowed downtime."""
CATCH_UP_S = 4.0
"""The expected time in which a service recovers from a fault and gets the backlog for the next."""
MOMENTS: dict[str, tuple[FaultMoment | None, ...]] = {
    "kill": ("after a commit", "before a commit", None),
    "restart": ("during work", None),
}
"""The faults of a service take these in turn. Without a moment they hit one instance, so that the others take over."""
KILL_REPEATS = 3


class PlannedFault(NamedTuple):
    """A fault and its earliest start, in seconds after all clients have begun to work."""

    at: float
    kind: str
    role: str
    seconds: float
    seed: int
    amount: float | None
    files: str | None
    damage: ReplicaDamage | None
    lasting: bool
    until_failover: bool
    is_required: bool = False
    """The fault belongs to the full round that a service needs to pass, so it runs even if the time is over."""
    fails_sends: bool = False
    """This is the outage that lasts longer than the service's delivery timeout."""
    moment: FaultMoment | None = None
    """The moment that a fault of the service waits for."""
    repeats: int = 0
    """How often it is repeated if it misses that moment."""

    @property
    def is_exclusive(self) -> bool:
        """Whether the fault needs a healthy cluster, and overlaps with no other."""
        acts_on_service = self.role == APP_ROLE or self.fails_sends
        return self.lasting or self.until_failover or acts_on_service or KINDS[self.kind].is_exclusive

    @property
    def extends_test(self) -> bool:
        """Whether the schedule stands still until the fault has ended."""
        return self.lasting or KINDS[self.kind].extends_test

    def as_rule(self) -> FaultRule:
        """Return the rule that plans exactly this fault."""
        return FaultRule(
            kinds=(self.kind,),
            roles=(self.role,),
            seconds=self.seconds,
            at=self.at,
            seed=self.seed,
            amount=self.amount,
            files=self.files,
            damage=self.damage,
            lasting=self.lasting,
            until_failover=self.until_failover,
        )


def plan_faults(scenario: ChaosScenario, seed: int) -> list[PlannedFault]:
    """Return the schedule. No pair of kind and role is repeated before all have occurred. Raises ChaosError."""
    rng = random.Random(f"{seed} faults")
    choices = [(rule, kind, role) for rule in scenario.faults for kind in rule.kinds for role in rule.roles]
    for rule, kind, role in choices:
        _check_choice(scenario, kind, role)
        _check_rule(rule, kind, role)
    for kind in scenario.simulator.idle_faults if scenario.simulator else ():
        _check_choice(scenario, kind, "any")

    def planned(at: float, rule: FaultRule, kind: str, role: str, *, is_repeat: bool = False) -> PlannedFault:
        # With a service, these roles belong to its input topic, whose partitions are unknown so far.
        if role in ("leader", "follower") and not (scenario.service and not scenario.service.input):
            role = f"{role}:{rng.randrange(scenario.workload.partitions)}"
        seconds = rule.seconds
        if scenario.overlap and rule.at is None and not rule.lasting:
            seconds = max(0.001, round(seconds * rng.choice((0.1, 1, 2)) * rng.uniform(0.2, 1), 3))
        own_seed = rng.randrange(10**6) if rule.seed is None else rule.seed
        role = "all" if KINDS[kind].affects_all else role
        return PlannedFault(
            at=round(at, 3),
            kind=kind,
            role=role,
            seconds=seconds,
            seed=own_seed,
            amount=rule.amount,
            files=rule.files,
            damage=rule.damage,
            lasting=rule.lasting,
            until_failover=rule.until_failover,
            is_required=scenario.service is not None and not is_repeat,
        )

    plan = [planned(rule.at, rule, kind, role) for rule, kind, role in choices if rule.at is not None and not rule.once]
    for rule in scenario.faults:
        if rule.once:
            at = rng.uniform(0, 0.9 * scenario.seconds) if rule.at is None else rule.at
            plan.append(planned(at, rule, rng.choice(rule.kinds), rng.choice(rule.roles)))
    repeated = [choice for choice in choices if choice[0].at is None and not choice[0].once]
    at, remaining, round_end = FIRST_AT_S, repeated[:0], len(plan) + len(repeated)
    while repeated and (at < scenario.seconds or (scenario.service and len(plan) < round_end)):
        remaining = remaining or sorted(rng.sample(repeated, len(repeated)), key=_urgency)
        plan.append(planned(at, *remaining.pop(), is_repeat=len(plan) >= round_end))
        at += rng.expovariate(1 / scenario.fault_every) if scenario.overlap else scenario.fault_every
    plan = sorted((each for each in plan if each.at < scenario.seconds or each.is_required), key=lambda each: each[:5])
    for kind in MOMENTS:
        may_repeat = any(choice[1:] == (kind, APP_ROLE) for choice in repeated)
        plan = _with_moments(plan, kind, scenario.service, may_repeat=may_repeat)
    if scenario.needs_kill_after_commit:
        plan = [
            fault._replace(repeats=KILL_REPEATS) if fault.is_required and fault.moment == "after a commit" else fault
            for fault in plan
        ]
    if scenario.service and scenario.service.outage_s:
        # It comes last, because a later fault could make the group deliver the dropped records again.
        at = max(scenario.seconds, plan[-1].at)
        outage = FaultRule(("kill",), seconds=scenario.service.outage_s, at=at)
        plan.append(planned(at, outage, "kill", "all")._replace(fails_sends=True))
    return plan


def _with_moments(
    plan: list[PlannedFault], kind: str, app: AppWorkload | None, *, may_repeat: bool
) -> list[PlannedFault]:
    """Give a service's faults of one kind their moments, and repeat the first until the round has enough of them."""

    def matches(fault: PlannedFault) -> bool:
        return (fault.kind, fault.role) == (kind, APP_ROLE)

    required = [index for index, fault in enumerate(plan) if matches(fault) and fault.is_required]
    if app is None or app.input or not required:
        return plan
    count, first = len(MOMENTS[kind]), required[0]
    if may_repeat:
        plan = plan[:first] + [plan[first]] * (count - len(required)) + plan[first:]
    indexes = [index for index, fault in enumerate(plan) if matches(fault)]
    indexes.sort(key=lambda index: not plan[index].is_required)
    moments = dict(zip(indexes, itertools.cycle(MOMENTS[kind])))
    return [fault._replace(moment=moments.get(index, fault.moment)) for index, fault in enumerate(plan)]


def expected_seconds(plan: Sequence[PlannedFault], scenario: ChaosScenario) -> float:
    """Estimate how long the faults take. For a service, `seconds` is only the minimum."""
    if scenario.service is None:
        return scenario.seconds
    end, rebalance_s = 0.0, scenario.service.session_timeout_seconds + SESSION_MARGIN_S
    for fault in plan:
        if fault.is_required or end <= scenario.seconds:
            # Only an instance that shuts down leaves its group before its session times out.
            is_silent = fault.role == APP_ROLE and fault.kind != "restart"
            end = max(end, fault.at) + max(fault.seconds, rebalance_s if is_silent else 0) + CATCH_UP_S
    return max(scenario.seconds, round(end))


def _urgency(choice: tuple[FaultRule, str, str]) -> int:
    """Let each round begin with the faults of a service, and those with the kill, so that a short test has them."""
    _, kind, role = choice
    return 0 if role != APP_ROLE else 2 if kind == "kill" else 1


def count_in_time(plan: Sequence[PlannedFault], scenario: ChaosScenario) -> int:
    """Return how many faults of a plan begin before the scenario's time is over, if no recovery delays them."""
    busy_until: dict[str, float] = {}
    for count, fault in enumerate(plan):
        # A node has one fault at a time.
        place = fault.role if scenario.overlap else "all"
        others = busy_until.values() if place == "all" else (busy_until.get(place, 0), busy_until.get("all", 0))
        begins = max((fault.at, *others))
        if begins > scenario.seconds:
            return count + sum(later.is_required for later in plan[count:])
        failover_s = FAILOVER_SHARE * (scenario.guarantees.downtime_seconds or 0) if fault.until_failover else 0
        busy_until[place] = begins + (0 if fault.extends_test else max(fault.seconds, failover_s))
    return len(plan)


def _check_rule(rule: FaultRule, kind: str, role: str) -> None:
    if rule.lasting and role == APP_ROLE:
        raise ChaosError("a lasting fault needs the role of a node: remove the role app")
    if rule.until_failover and not KINDS[kind].can_wait_for_failover:
        raise ChaosError(f"the fault {kind} cannot last until a failover: remove until_failover")
    if rule.damage is not None and rule.damage not in getattr(KINDS[kind], "damages", ()):
        raise ChaosError(f"the fault {kind} cannot cause the damage {rule.damage}: see docs/reference/scenarios.md")


def _check_choice(scenario: ChaosScenario, kind: str, role: str) -> None:
    if kind not in KINDS:
        raise ChaosError(f"there is no fault {kind!r}: use one of {', '.join(KINDS)}")
    if role == APP_ROLE and not scenario.service:
        raise ChaosError("the role app needs a service: set `service` or `command` in [app]")
    if role == APP_ROLE and kind not in APP_FAULTS:
        raise ChaosError(f"{kind} is not a fault of a service: use {', '.join(APP_FAULTS)} with the role app")
    if role == APP_ROLE and kind == "isolate" and scenario.app and scenario.app.command:
        raise ChaosError("only a container can be cut from the cluster: remove isolate, or test a compose `service`")
    if role in ("all", "host") and isinstance(KINDS[kind], LoseData | DamageReplica | OffAfterOutage):
        raise ChaosError(f"{kind} is a fault of one node, which {role} is not: choose another role")
    if role == "host" and len(scenario.hosts) == scenario.nodes:
        raise ChaosError("the role host needs nodes that share hosts: set `hosts` in [simulator] below `nodes`")
    if isinstance(KINDS[kind], LoseMajority) and scenario.nodes != 3:
        raise ChaosError(
            f"{kind} would destroy all replicas of a partition in a cluster of {scenario.nodes}: use 3 nodes"
        )
    processors = scenario.transactions.processors if scenario.transactions else ()
    if role.startswith("transaction-") and not set(processors) - {"publish"}:
        raise ChaosError(f"the role {role} needs a transactional id: add a grpc or kafka processor to [transactions]")
    if role.startswith("share-") and scenario.shares is None:
        raise ChaosError(f"the role {role} needs a share group: add a [shares] table")
    name, _, number = role.partition(":")
    if name != "node" and number and int(number) >= scenario.workload.partitions:
        raise ChaosError(f"the role {role} does not exist: use a partition below {scenario.workload.partitions}")
