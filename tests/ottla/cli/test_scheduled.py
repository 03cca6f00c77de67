"""The commands about scheduled records, and those that must mention them, on real nodes."""

import json
import sys
import urllib.request
from types import SimpleNamespace
from urllib.error import HTTPError

import pytest
from typer.testing import CliRunner

from ottla.cli import exits
from ottla.cli.main.program import app
from ottla.local.cluster import LocalCluster
from tests.ottla.cli.conftest import Ottla


@pytest.fixture
def cluster(shared_cluster: LocalCluster) -> LocalCluster:
    return shared_cluster


def test_scheduled_records_are_shown_counted_and_cancelled(
    cluster: LocalCluster, ottla: Ottla, monkeypatch: pytest.MonkeyPatch
) -> None:
    def post(method: str, **fields: object) -> None:
        url, headers = (
            f"http://{cluster.nodes[1].http}/ottla.v1.MessagingService/{method}",
            {"content-type": "application/json"},
        )
        urllib.request.urlopen(urllib.request.Request(url, json.dumps(fields).encode(), headers)).close()

    assert ottla("topics create timers --partitions 1").code == 0
    post("Publish", topic="timers", records=[{"valueText": "now"}])
    post("Pull", group="timed", topics=["timers"])
    post("Publish", topic="timers", records=[{"key": "/w==", "valueText": "\x1b[2J"}], delayMs=3_600_000)
    with pytest.raises(HTTPError) as refused:
        post("Publish", topic="timers", records=[{}], delayMs=2**32)
    with refused.value as response:
        assert "use deliver_at" in response.read().decode()
    for previous in ("nothing_waits", "cancelled"):
        assert ottla("scheduled set timers soon hello --key k --delay 30m --json").facts["previous"] == previous
    assert "exactly one of" in ottla("scheduled set timers soon hello").err

    named, published = ottla("scheduled list timers --json").facts
    assert (named["name"], named["value"], published["key"]) == ("soon", "hello", {"base64": "/w=="})
    assert "\x1b" not in ottla("scheduled list timers").out
    assert "more wait" in ottla("scheduled list timers --limit 1").err
    assert ottla("topics describe timers --json").facts[0]["scheduled"] == 2
    assert ottla("groups describe timed --json --sample-s 0").facts[0]["scheduled"] == 2
    assert "2 scheduled records wait for timers" in ottla("groups purge timed --dry-run").out
    assert "lacks 2 scheduled records" in ottla("consume timers --from-beginning --exit").err
    assert "--leave-scheduled" in ottla("topics copy timers timers-2").err
    metrics = "".join(urllib.request.urlopen(f"http://{node.http}/metrics").read().decode() for node in cluster.nodes)
    lines = [line for line in metrics.splitlines() if line.startswith('ottla_scheduled_records{topic="timers"}')]
    assert sum(float(line.split()[-1]) for line in lines) == 2
    with monkeypatch.context() as patch:
        patch.setattr(exits, "sys", SimpleNamespace(**vars(sys) | {"stdin": SimpleNamespace(isatty=lambda: True)}))
        asked = CliRunner().invoke(app, ["topics", "delete", "timers", "--bootstrap", cluster.bootstrap], input="no\n")
    assert "all its records and 2 scheduled ones?" in asked.stderr

    for record in (named, published):
        assert "put --id in front" in ottla(f"scheduled cancel timers {record['id']}").err
    assert ottla(f"scheduled cancel timers --id {published['id']} --json").facts["outcome"] == "cancelled"
    assert "use --yes" in ottla("scheduled cancel timers --all").err
    assert ottla("scheduled cancel timers --all --yes").out == "cancelled 1 record\n"
    assert ottla("scheduled cancel timers soon").out == "nothing waits as soon\n"
