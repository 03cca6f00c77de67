"""Says what the test of a service has left out, so that a pass claims no more than was tested."""

from collections import Counter
from collections.abc import Iterator, Sequence

from ottla.chaos.checkers.downtime import ClientDowntime
from ottla.chaos.history import History, KillAimed
from ottla.chaos.scenario import APP_ROLE, AppWorkload
from ottla.common.wording import counted

RECONNECT_S = 15.0
"""An allowance for the start of the nodes and for a client's backoff, which is up to 10 s in librdkafka."""
HEARTBEAT_S = 3.0
"""A session counts from the last heartbeat, which Kafka's clients send this often."""


def doubts_about_round(history: History) -> Iterator[str]:
    """Name the required faults that did not run."""
    missing = Counter(history.run.required_faults) - Counter((fault.kind, fault.role) for fault in history.faults)
    if missing:
        names = ", ".join(f"{kind} on {role}" for kind, role in missing)
        yield f"A pass needs one full round of faults, but the test did not run {names}. The warnings say why."


def missed_kills(history: History) -> Sequence[KillAimed]:
    """Return the attempts to kill the service after a commit, if the scenario needs such a kill and none has landed."""
    attempts = history.of_type(KillAimed)
    has_landed = any(attempt.outcome == "landed" for attempt in attempts)
    return attempts if history.run.scenario.needs_kill_after_commit and not has_landed else ()


def doubts_about_kills(history: History) -> Iterator[str]:
    """Say what to change if no kill has landed after a commit, unless the service was too fast for that."""
    attempts = missed_kills(history)
    for attempt in [attempt for attempt in attempts if attempt.outcome == "missed"][-1:]:
        yield (
            f"In {counted(len(attempts), 'attempt')}, no kill came just after a commit, which is when a service loses "
            f"records. {attempt.advice}"
        )


def doubts_about_sends(history: History, downtimes: Sequence[ClientDowntime]) -> Iterator[str]:
    """Say if the outage has lasted far longer than planned. An expired session hides an ignored send error."""
    app = history.run.scenario.service
    if app is None or app.input or app.session_timeout_seconds < app.outage_s + RECONNECT_S:
        return
    gaps = (gap for client in downtimes for gap in client.gaps if gap.fault and gap.fault.fails_sends)
    if (seconds := max((gap.seconds for gap in gaps), default=0.0)) + HEARTBEAT_S >= app.session_timeout_seconds:
        yield (
            f"The cluster was unavailable for {seconds:.0f} s instead of {app.outage_s:g} s, so the service's session "
            f"({app.session_timeout_seconds:g} s) may have expired, which hides an ignored send error. Use an idle "
            "host, or a longer session timeout."
        )


def warnings_about_kills(history: History, app: AppWorkload) -> Iterator[str]:
    """Say if the scenario has kept the test from aiming a kill at each side of a commit."""
    kills = sum((fault.kind, fault.role) == ("kill", APP_ROLE) for fault in history.faults)
    if kills and app.input:
        yield "With `input`, the test cannot see commits, so its kills may have missed the moments that lose records."
    elif kills == 1:
        yield "The service was killed only once. It takes a second kill, just before a commit, to find duplicates."


def warnings_about_sends(app: AppWorkload, *, has_kept_members: bool = True) -> Iterator[str]:
    """Say why a service that ignores failed sends could pass.

    An ignored error loses a record only if the consumer can still commit it after the outage. One that has lost its
    membership cannot, and gets the record again. The plan can predict that only from the session timeout.
    """
    if not app.outage_s:
        yield (
            "Failed sends are not tested. If the service produces records, set `delivery_timeout_seconds` in [app] "
            "to its producer's delivery timeout."
        )
    elif app.input is None and app.session_timeout_seconds < app.outage_s + RECONNECT_S:
        yield (
            f"An ignored send error may go unnoticed: a consumer whose session ({app.session_timeout_seconds:g} s) "
            "expires during the outage reads its records again. Make the session timeout at least "
            f"{app.outage_s + RECONNECT_S:g} s or lower the delivery timeout, both in the service and in [app]."
        )
    elif app.input is None and not has_kept_members:
        yield (
            "Failed sends may not have been tested: the test did not see all of the service's consumers stay in their "
            "group through the outage. A consumer that joins again, as those of `Consume` and `Pull` must, gets its "
            "records again, which hides an ignored send error. Check in a test of your own that the service does not "
            "acknowledge or commit a record after a failed send."
        )
