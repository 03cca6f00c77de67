"""The parts of the report that explain an anomaly of a service: its ids, log lines and usual causes."""

import re
from xml.etree.ElementTree import Element

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.services import ServiceOutcome
from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.history import AppLogged, History
from ottla.chaos.report.markup import add_element

IDS_MAX = 200
FIRST_IDS = 20
"""So few are shown above the timeline that it stays in sight."""
MENTIONS_MAX = 20
LINES_AROUND, AROUND_S = 8, 3.0
"""The most lines, and the longest time, that are shown on each side of a fault."""


def add_ids_and_causes(parent: Element, verdict: Verdict, service: ServiceOutcome) -> None:
    """Append the first ids and the likely causes for each name of the service's anomalies."""
    for name, causes in service.possible_causes.items():
        add_element(parent, "h3", f"{name}: {verdict.checks[name]:,} found")
        if ids := verdict.affected_ids(name, FIRST_IDS):
            add_element(parent, "p", ids)
        add_element(parent, "p", "Likely causes:")
        items = add_element(parent, "ul")
        for cause in causes:
            add_element(items, "li", cause)


def add_ids_and_log(parent: Element, history: History, anomaly: Anomaly) -> None:
    """Append the ids, the log lines that mention them, and what each instance has printed around the fault."""
    lines, ids = history.of_type(AppLogged), anomaly.ids[:IDS_MAX]
    if ids:
        more = f" and {len(anomaly.ids) - IDS_MAX:,} more (see verdict.json)" * (len(anomaly.ids) > IDS_MAX)
        add_element(parent, "p", f"Ids: {', '.join(ids)}{more}")
        pattern = re.compile(rf"\b({'|'.join(map(re.escape, ids))})\b")
        mentions = [line for line in lines if pattern.search(line.text)][:MENTIONS_MAX]
        _add_lines(parent, "Log lines with these ids:" if mentions else "No log line has one of these ids.", mentions)
    time = anomaly.fault.start if anomaly.fault else anomaly.time
    for instance in history.run.instances:
        near = [line for line in lines if line.instance == instance and abs(line.time - time) <= AROUND_S]
        before = [line for line in near if line.time < time][-LINES_AROUND:]
        after = [line for line in near if line.time >= time][:LINES_AROUND]
        if near:
            _add_lines(parent, f"The log of {instance} around {time:.1f} s:", before + after)
        else:
            period = f"between {max(0, time - AROUND_S):.1f} s and {time + AROUND_S:.1f} s"
            add_element(parent, "p", f"The test has no log lines from {instance} {period}.", "faint")


def _add_lines(parent: Element, title: str, lines: list[AppLogged]) -> None:
    add_element(parent, "p", title)
    if lines:
        add_element(parent, "pre", "\n".join(f"{line.time:8.3f} s  {line.instance}  {line.text}" for line in lines))
