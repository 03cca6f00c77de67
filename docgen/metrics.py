"""Generates docs/reference/metrics.md from the rules of the alerts, and from what a node exports."""

import asyncio
import re
from pathlib import Path

import yaml

from docgen.tables import table
from ottla.app.lifecycle.health import Health
from ottla.app.monitoring.metrics import AppReport
from ottla.app.monitoring.metrics_text import metrics_text
from ottla.cluster.counters import AuditCounters, TlsCounters
from ottla.cluster.metrics import exporter_names, kafka_names
from ottla.cluster.metrics.node_snapshot import BackupFacts
from ottla.common.prometheus import Family
from tests.support.metrics import facts

TARGET = Path(__file__).parents[1] / "docs/reference/metrics.md"
RULES = Path(__file__).parents[1] / "deploy/monitoring/alerts.yml"
PAGE = """\
# Alerts and metrics

`make docs` generates this page from [`alerts.yml`](../../deploy/monitoring/alerts.yml) and from the code.
[Monitoring](../operations/monitoring.md) shows how to set up Prometheus.

## Alerts

{alerts}
## Metrics

These are Ottla's own metrics. Those of backups, TLS and logins appear only on a node that has them, and those of
groups are on `/metrics/cluster`. Both pages also describe the metrics that have the names of other systems.

{metrics}
## Metrics of an app

[`ottla run --http`](../python/handlers.md#operate-an-app) serves these.

{app_metrics}"""
RUNBOOK = "../operations/runbook.md"
REMEDIES = {
    "OttlaNodeDown": "Start the node.",
    "OttlaNodeNotScraped": "Use `http_sd_configs`, as Ottla's `prometheus.yml` does.",
    "OttlaNoController": "Run `ottla quorum describe`, and start the missing voters.",
    "OttlaPartitionsOffline": f"Start the eligible replica, or hold an [unclean election]({RUNBOOK}#unclean-election).",
    "OttlaUnderReplicated": "`ottla topics describe --under-replicated` names the missing nodes.",
    "OttlaLogLost": "Repair the disk, and restart the node.",
    "OttlaUncleanElection": f"The controller's log says whether it was [automatic]({RUNBOOK}#unclean-election).",
    "OttlaStrayLogs": f"[Restore or delete them]({RUNBOOK}#stray-logs).",
    "OttlaDiskFillsUp": "[Set a retention](../operations/topics.md#retention), add nodes, or enlarge the disk.",
    "OttlaBrokerIsDegraded": f"[Remove the cause]({RUNBOOK}#degraded-nodes).",
    "OttlaClockIsWrong": "Correct it. Until then, nothing expires on that node.",
    "OttlaDeliveryLimitReached": "They stay in the topic. Repair the consumer.",
    "OttlaTransactionIsOld": "Repair its producer, or [abort it](../kafka/transactions.md#abort-a-transaction).",
    "OttlaTransactionHangs": "See [hanging transactions](../kafka/transactions.md#hanging-transactions).",
    "OttlaTransactionalIdsRunOut": "Let that job reuse its ids.",
    "OttlaHandlersFail": "They resume by themselves when the cause is gone.",
    "OttlaRetriesWait": "`ottla retries give-up GROUP NUMBER` makes one a dead letter.",
    "OttlaDeadLettersWait": "[Redrive or discard them](../grpc/dead-letters.md).",
    "OttlaDeadLetters": "This alert needs the app's metrics.",
    "OttlaObjectStoreFails": "Check the store and the credentials. Meanwhile, tiered topics fill the disks.",
    "OttlaRemoteRecordsAreLost": "See [lost objects](../operations/backups.md#lost-objects).",
    "OttlaObjectStoreJobFails": "The job is repeated. Please report the error.",
    "OttlaNodeIsSlow": "Or it has too many partitions: add nodes, and rebalance.",
    "OttlaNodeIsOverloaded": "Put more records into each request, spread the clients over all nodes, or add nodes.",
    "OttlaFilesRunOut": "Raise `ulimit -n`.",
    "OttlaCertificateExpires": "See [renewal](../operations/security.md#renewal), or remove an unused CA.",
    "OttlaMetricsIncomplete": "Use Ottla's commands for the missing data.",
}
"""What to do about an alert, beyond what its summary says."""
PLACEHOLDERS = {"instance": "NODE", "broker": "ID", "consumergroup": "GROUP"}


def page() -> str:
    """Return the page."""
    (group,) = yaml.safe_load(RULES.read_text("utf-8"))["groups"]
    rules = {rule["alert"]: rule for rule in group["rules"]}
    assert REMEDIES.keys() <= rules.keys()
    alerts = [
        (f"`{name}`", rule["labels"]["severity"], f"{_summary(rule)}. {REMEDIES.get(name, '')}".rstrip())
        for name, rule in rules.items()
    ]
    own = sorted({(f"`{it.name}`", it.meaning) for it in asyncio.run(_families()) if it.name.startswith("ottla_")})
    of_app = re.findall(r"(?m)^# HELP (\S+) (.*)", metrics_text(AppReport(Health(live=True, ready=True, reason=""))))
    return PAGE.format(
        alerts=table(("alert", "severity", "what it says, and what to do"), alerts),
        metrics=table(("metric", "meaning"), own),
        app_metrics=table(("metric", "meaning"), [(f"`{name}`", meaning) for name, meaning in of_app]),
    )


def _summary(rule: dict[str, dict[str, str]]) -> str:
    text = re.sub(r"{{ \$value.*?}}", "N", rule["annotations"]["summary"])
    return re.sub(r"{{ \$labels\.(\w+) }}", lambda label: PLACEHOLDERS.get(label[1], label[1].upper()), text)


async def _families() -> list[Family]:
    node = facts(is_controller=True)._replace(
        tls=[("GRPC", TlsCounters())], audit=AuditCounters(), backup=BackupFacts(interval_ms=1)
    )
    return [*await kafka_names.families(node, kafka_names.STRIMZI), *await exporter_names._groups([])]  # noqa: SLF001
