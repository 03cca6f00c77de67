"""Runs all checkers and decides: pass, fail or inconclusive."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from ottla.chaos.checkers.adaptation import check_adaptation, doubts_about_adaptation
from ottla.chaos.checkers.anomaly import CHECKS, Anomaly
from ottla.chaos.checkers.consumers import check_consumers
from ottla.chaos.checkers.coverage import (
    doubts_about_kills,
    doubts_about_round,
    doubts_about_sends,
    missed_kills,
    warnings_about_kills,
    warnings_about_sends,
)
from ottla.chaos.checkers.downtime import ClientDowntime, Gap, check_downtime, measure_downtime, own_timeout_note
from ottla.chaos.checkers.handlers import check_handlers
from ottla.chaos.checkers.host import host_delayed_wait, host_warnings
from ottla.chaos.checkers.leases import check_leases, protected_leases
from ottla.chaos.checkers.linearizability import SearchLimitError, check_registers
from ottla.chaos.checkers.log import check_log, sends_during_epoch_bumps
from ottla.chaos.checkers.reads import check_reads
from ottla.chaos.checkers.services import ServiceChecker, ServiceOutcome
from ottla.chaos.checkers.shares import check_shares, exercised_share_checks
from ottla.chaos.checkers.stability import check_leaders, check_throughput, undisturbed_rates
from ottla.chaos.checkers.transactions import check_transactions, exercised_transaction_checks
from ottla.chaos.checkers.weak_settings import LOSSES, describe_weak_settings
from ottla.chaos.history import (
    AppFinished,
    AssignOp,
    ClientStarted,
    CommitOp,
    FaultInjected,
    FinalRead,
    HandlerOp,
    History,
    PollOp,
    ReadOp,
    RegisterOp,
    RunAborted,
    SendOp,
    ShareFetchOp,
    TransactionOp,
    TransactionsFinished,
    ViolationObserved,
    WarningRaised,
)
from ottla.chaos.scenario import APP_ROLE, AppWorkload, FaultRule
from ottla.common.wording import counted, listed

EXIT_CODES = {"pass": 0, "fail": 1, "inconclusive": 3}
INJECTED_SHARE_MIN = 1 / 3
"""Each fault waits for the recovery from the one before, so a healthy cluster gets fewer than were planned, too."""
EXAMPLES_MAX = 5
"""Anomalies of each name that are kept with their proof."""


class Verdict(msgspec.Struct, frozen=True):
    """The result of a test; `verdict.json` has the same structure."""

    result: Literal["pass", "fail", "inconclusive"]
    explanation: str
    weak_settings: list[str]
    """After a pass, those that the test did not cover. After a failure, those that can explain it."""
    warnings: list[str]
    acknowledged: int
    checks: dict[str, int | None]
    """The number of anomalies of each name, or None if the test did not exercise the check."""
    anomalies: list[Anomaly]
    """At most EXAMPLES_MAX examples of each name."""
    longest_gap: Gap | None
    faults: list[FaultInjected]
    downtime: list[ClientDowntime]
    service: ServiceOutcome | None = None
    longest_gap_note: str = ""
    """A sentence, if the longest gap is mostly the client's own timeout."""

    def affected_ids(self, name: str, limit: int) -> str:
        """Return a line with the first ids of the inputs that have an anomaly, or "" if it has no ids."""
        ids = [each for anomaly in self.anomalies if anomaly.name == name for each in anomaly.ids][:limit]
        if not ids:
            return ""
        kind, others = "Lost" if name == "unhandled" else "Affected", (self.checks[name] or 0) - len(ids)
        return f"{kind} ids: {', '.join(ids)}" + f" and {others:,} more" * (others > 0)


def judge_history(history: History) -> Verdict:
    """Return the verdict. An anomaly fails a test even if it is incomplete; only a complete test can pass."""
    downtime = measure_downtime(history)
    service = ServiceChecker(history) if history.run.scenario.service else None
    # All other doubts follow from the end of an incomplete test.
    doubts = [f"The test was not completed: {aborted.reason}." for aborted in history.of_type(RunAborted)]
    doubts = doubts or list(_doubts(history, downtime, service))
    anomalies = [
        *(service.anomalies() if service else ()),
        *check_log(history),
        *check_consumers(history),
        *check_leases(history),
        *check_handlers(history),
        *check_transactions(history),
        *check_shares(history),
        *check_downtime(history, downtime),
        *check_adaptation(history),
    ]
    anomalies += check_reads(history, has_lost_records=any(anomaly.name in LOSSES for anomaly in anomalies))
    rates = undisturbed_rates(history, downtime)
    anomalies += [*check_throughput(history, rates), *check_leaders(history), *_observed_anomalies(history)]
    try:
        anomalies += check_registers(history)
    except SearchLimitError as error:
        doubts.append(f"The check for linearizability gave up: {error}.")
    order = list(CHECKS)
    anomalies.sort(key=lambda anomaly: (not anomaly.is_proof, order.index(anomaly.name), anomaly.time))
    counts, examples = _count_anomalies(anomalies)
    warnings, unused = list(host_warnings(history)), _unused_checks(history, rates)
    acknowledged = sum(send.status == "ok" for send in history.of_type(SendOp))
    faults, skipped = history.faults, _skipped_kinds(history, history.run.scenario.faults)
    result: Literal["pass", "fail", "inconclusive"]
    if anomalies and not anomalies[0].is_proof:
        result, explanation = "inconclusive", _excuse(anomalies[0])
    elif service and anomalies and anomalies[0].ids:
        result, explanation = "fail", service.summary(anomalies)
    elif anomalies:
        more = f" The test found {len(anomalies):,} anomalies in total." if len(anomalies) > 1 else ""
        result, explanation = "fail", f"{examples[0].name}: {examples[0].text}.{more}"
    elif doubts:
        result, explanation = "inconclusive", doubts.pop(0)
    else:
        held = service.success() if service else f"Every guarantee held for {_work(history, acknowledged)}"
        result, explanation = "pass", f"{held}, despite {counted(len(faults), 'fault')}."
        explanation = " ".join([explanation, *_untested(history, skipped)])
    if skipped and not history.of_type(RunAborted):
        warnings.append(f"The test ran out of time. Raise `seconds` to also test {listed(skipped)}.")
    if unprotected := sends_during_epoch_bumps(history):
        warnings.append(
            f"librdkafka timed out, so the check for duplicates skipped {counted(len(unprotected), 'record')}."
        )
    warnings += _scenario_warnings(history, has_passed=result == "pass")
    warnings += service.acks.warnings() if service and result == "pass" else ()
    checks = {name: counts.get(name, None if name in unused else 0) for name in CHECKS}
    longest = max((gap for client in downtime for gap in client.gaps), key=lambda gap: gap.seconds, default=None)
    outcome = service.outcome(anomalies) if service else None
    return Verdict(
        result=result,
        explanation=explanation,
        weak_settings=[] if result == "inconclusive" else describe_weak_settings(history, anomalies),
        warnings=warnings + [doubt for doubt in doubts if not (outcome and outcome.has_cause(doubt))],
        acknowledged=acknowledged,
        checks=checks,
        anomalies=examples,
        longest_gap=longest,
        faults=faults,
        downtime=downtime,
        service=outcome,
        longest_gap_note=own_timeout_note(history, longest) if longest else "",
    )


def _excuse(anomaly: Anomaly) -> str:
    if anomaly.host_explains:
        return (
            f"The host was overloaded, which may explain a missed time limit: {anomaly.text}. Repeat the test on an "
            "idle host."
        )
    return f"The cluster was too slow before any fault was injected, perhaps because its host is busy: {anomaly.text}."


def _untested(history: History, skipped_kinds: Sequence[str]) -> Iterator[str]:
    """Yield what a pass does not cover."""
    if skipped_kinds:
        yield f"{counted(len(skipped_kinds), 'kind of fault was', 'kinds of faults were')} not tested."
    if missed_kills(history):
        yield "A crash just after a commit was not tested, because the service is too fast to have a backlog."


def _scenario_warnings(history: History, *, has_passed: bool) -> Iterator[str]:
    if has_passed and history.run.scenario.service:
        yield from warnings_about_kills(history, history.run.scenario.service)
        has_kept_members = any(end.has_kept_members for end in history.of_type(AppFinished))
        yield from warnings_about_sends(history.run.scenario.service, has_kept_members=has_kept_members)
    yield from (warning.text for warning in history.of_type(WarningRaised))


def _count_anomalies(anomalies: Sequence[Anomaly]) -> tuple[Counter[str], list[Anomaly]]:
    """Return the number of anomalies of each name, and the examples to keep."""
    counts, examples = Counter[str](), list[Anomaly]()
    for anomaly in anomalies:
        counts[anomaly.name] += len(anomaly.ids) or 1
        if sum(example.name == anomaly.name for example in examples) < EXAMPLES_MAX:
            examples.append(anomaly)
    return counts, examples


def _work(history: History, acknowledged: int) -> str:
    work = [counted(acknowledged, "acknowledged record")]
    if transactions := history.of_type(TransactionOp):
        work.append(counted(len(transactions), "transaction"))
    if deliveries := sum(len(fetch.records) for fetch in history.of_type(ShareFetchOp)):
        work.append(f"{counted(deliveries, 'delivery', 'deliveries')} to a share group")
    return listed(work)


def _observed_anomalies(history: History) -> Iterator[Anomaly]:
    for violation in history.of_type(ViolationObserved):
        limit_s = history.run.scenario.guarantees.downtime_seconds if violation.name == "no-failover" else None
        is_wait = violation.name in ("no-recovery", "no-failover")
        host_explains = is_wait and host_delayed_wait(history, violation.time, limit_s)
        in_warm_up = is_wait and violation.time <= history.warm_up_end
        yield Anomaly(violation.name, violation.time, violation.text, (), host_explains, in_warm_up=in_warm_up)


def _doubts(history: History, downtime: Sequence[ClientDowntime], service: ServiceChecker | None) -> Iterator[str]:
    """Return the reasons why the absence of anomalies proves nothing."""
    if service and (finding := service.acks.finding()):
        yield finding
    yield from doubts_about_round(history)
    yield from doubts_about_kills(history)
    yield from doubts_about_sends(history, downtime)
    yield from _doubts_about_faults(history)
    yield from doubts_about_adaptation(history)
    if history.run.scenario.app is not None and not history.run.scenario.service:
        calls = history.of_type(HandlerOp)
        if all(call.status == "fail" for call in calls):
            yield f"No call of a handler succeeded{f'; the first raised {calls[0].error}' if calls else ''}."
        if not history.of_type(AppFinished):
            yield "The dead letters of the app were not read at the end."
    has_transactions = history.run.scenario.transactions or history.of_type(TransactionOp)
    if has_transactions and not history.of_type(TransactionsFinished):
        yield "The records of the transactions were not read at the end."
    if (history.run.scenario.shares or history.of_type(ShareFetchOp)) and not exercised_share_checks(history):
        yield "The share group confirmed no acknowledgement, or was not checked at the end."
    if not downtime:
        yield "No record was sent."
    for idle in [client for client in downtime if not client.records][:EXAMPLES_MAX]:
        yield f"Partition {idle.partition} was never available to {idle.client}."
    last = {(op.client, op.partition): op for op in sorted(history.of_type(SendOp), key=lambda op: op.start)}
    for failed in [send for send in last.values() if send.error][:EXAMPLES_MAX]:
        yield f"The last send of {failed.client} to partition {failed.partition} failed: {failed.error}."
    if not history.of_type(FinalRead):
        yield "The log was not read at the end, so lost records may have gone unnoticed."
    if service:
        yield from service.doubts()


def _doubts_about_faults(history: History) -> Iterator[str]:
    faults = history.of_type(FaultInjected)
    are_few = len(faults) < INJECTED_SHARE_MIN * history.run.planned_faults
    if history.run.scenario.faults and not faults:
        yield "No fault was injected."
    # Each fault also waits for the service, which may need far longer than the cluster.
    elif are_few and not history.run.scenario.service and any(host_warnings(history)):
        yield (
            f"Only {len(faults)} of {history.run.planned_faults} planned faults were injected, and the host was "
            f"busy: use an idle host, or raise `seconds`."
        )
    for fault in [fault for fault in faults if not fault.evidence][:EXAMPLES_MAX]:
        yield f"The fault {fault} had no observable effect."
    for name in _skipped_kinds(history, [rule for rule in history.run.scenario.faults if rule.at is not None]):
        yield f"The test ended before the fault {name} was injected."


def _skipped_kinds(history: History, rules: Sequence[FaultRule]) -> list[str]:
    if history.run.required_faults:
        # These never lack time, and `doubts_about_round` reports them.
        return []

    def name(kind: str, role: str) -> str:
        return f"{kind} on {'the app' if role == APP_ROLE else 'a node'}" if history.run.scenario.service else kind

    injected = {name(fault.kind, fault.role) for fault in history.of_type(FaultInjected)}
    skipped: set[str] = set()
    for rule in rules:
        names = {name(kind, role) for kind in rule.kinds for role in rule.roles}
        # A rule with `once` plans only one of its kinds.
        if not (rule.once and names & injected):
            skipped |= names - injected
    return sorted(skipped)


def _unused_checks(history: History, rates: dict[int, int]) -> set[str]:
    run = history.run
    assigned = Counter(
        (history.client(assign.client).group, partition)
        for assign in history.of_type(AssignOp)
        for partition in assign.partitions
    )
    has_commit = any(commit.status == "ok" for commit in history.of_type(CommitOp))
    has_handover = has_commit and any(count > 1 for count in assigned.values())
    has_read = any(poll.records for poll in history.of_type(PollOp))
    has_write = any(
        operation.status == "ok" and operation.function != "read" for operation in history.of_type(RegisterOp)
    )
    is_complete = bool(history.of_type(FinalRead))
    app, has_app_finished = run.scenario.app or AppWorkload(), bool(history.of_type(AppFinished))
    senders = [
        history.client(name) for name in {send.client for send in history.of_type(SendOp) if send.status == "ok"}
    ]
    used = {
        **dict.fromkeys(("poll-skip", "int-poll-skip", "nonmonotonic-poll", "int-nonmonotonic-poll"), has_read),
        "lost-write": is_complete,
        "duplicate": is_complete and any(sender.idempotent for sender in senders),
        "inconsistent-offsets": has_read,
        "nonmonotonic-send": any(sender.ordered for sender in senders),
        "slow-recovery": bool(history.of_type(SendOp)),
        "G1a": is_complete and any(send.status == "fail" for send in history.of_type(SendOp)),
        "unexpected-read": is_complete,
        "unseen": is_complete and any(client.reads for client in history.of_type(ClientStarted)),
        "lost-commit": has_handover,
        "overlapping-owners": has_handover,
        "repeated-job": any(protected_leases(history)),
        "nonlinearizable": has_write,
        "unhandled": has_app_finished,
        "duplicate-effect": has_app_finished and app.promise == "exactly-once",
        "effect-order": has_app_finished and app.promises_order,
        "app-stalled": has_app_finished and app.is_service,
        "app-pause": has_app_finished and app.longest_pause_seconds is not None,
        "app-check": has_app_finished and "app-check" in run.watches,
        **{name: name in run.watches for name in ("crash", "invariant", "judged-slow")},
        **{name: name in run.watches and is_complete for name in ("wrong-read", "wrong-restore", "unrepaired")},
        **{
            name: name in run.watches and is_complete
            for name in ("wrong-timer", "lost-update", "torn-change", "wrong-job", "stalled-queue")
        },
        "no-adaptation": any(fault.lasting for fault in history.faults),
        "no-failover": "no-failover" in run.watches and bool(history.faults),
        "no-recovery": "no-recovery" in run.watches and is_complete,
        "downtime": bool(run.scenario.guarantees.downtime_seconds or run.scenario.guarantees.read_downtime_seconds),
        "availability": run.scenario.guarantees.availability > 0,
        "throughput": run.scenario.guarantees.acks_per_second > 0 and bool(rates),
        "election": run.scenario.guarantees.stable_leaders,
    }
    exercised = exercised_transaction_checks(history) | exercised_share_checks(history)
    if any(call.records for call in history.of_type(ReadOp)):
        exercised.add("wrong-read")
    return {name for name in CHECKS if not used.get(name)} - exercised
