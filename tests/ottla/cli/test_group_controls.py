"""An operator controls a queue of real nodes, with the commands and over HTTP."""

import json
import sys
import urllib.request
from types import SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner

from ottla.cli import exits
from ottla.cli.main.program import app
from ottla.local.cluster import LocalCluster
from tests.ottla.cli.conftest import Ottla, Ran


@pytest.fixture
def cluster(shared_cluster: LocalCluster) -> LocalCluster:
    return shared_cluster


def test_a_queue_is_limited_paused_purged_and_resumed(
    cluster: LocalCluster, ottla: Ottla, monkeypatch: pytest.MonkeyPatch
) -> None:
    def post(method: str, **fields: object) -> Any:
        url, headers = f"http://{cluster.nodes[2].http}/ottla.v1.{method}", {"content-type": "application/json"}
        with urllib.request.urlopen(urllib.request.Request(url, json.dumps(fields).encode(), headers)) as response:
            return json.load(response)

    def publish(*jobs: str) -> None:
        post("MessagingService/Publish", topic="emails", records=[{"valueText": job} for job in jobs])

    def pull(wait_ms: int = 20_000) -> list[str]:
        options = {"maxRecords": 10, "maxWaitMs": wait_ms, "ackDeadlineMs": 600_000, "text": True}
        records = post("MessagingService/Pull", group="mailer", topics=["emails"], **options).get("records", [])
        return [each["record"]["valueText"] for each in records]

    def purge_in_a_terminal(answer: str) -> Ran:
        with monkeypatch.context() as patch:
            patch.setattr(exits, "sys", SimpleNamespace(**vars(sys) | {"stdin": SimpleNamespace(isatty=lambda: True)}))
            done = CliRunner().invoke(
                app, ["groups", "purge", "mailer", "--bootstrap", cluster.bootstrap], input=answer
            )
        return Ran(done.exit_code, done.stdout, done.stderr)

    assert ottla("topics create emails --partitions 1").code == 0
    assert ottla("groups configs mailer --set max.in.progress=1").code == 0
    publish("running", "second", "third")
    assert pull() == ["running"]

    pause = ottla("groups pause mailer --for 30m --json").facts["pause"]
    assert pause["until_ms"] - pause["since_ms"] == 30 * 60_000
    post("GroupService/LimitGroup", groupId="mailer", maxInProgress=5)
    assert pull(wait_ms=100) == []
    (described,) = ottla("groups describe mailer --json --sample-s 0").facts
    assert (described["pause"], described["max_in_progress"]) == (pause, 5)
    assert "mailer: paused by User:ANONYMOUS" in ottla("groups list --verbose").out
    assert "the group 'mailer' was paused" in ottla("cluster check --wait 30s").err

    count = "mailer: 2 ready jobs, 0 waiting retries, 1 job in progress"
    for refused in (ottla("groups purge mailer"), purge_in_a_terminal("no\n")):
        assert (refused.code, count in refused.err, "nothing was purged" in refused.err) == (1, True, True)
    assert "name is empty" in ottla("groups purge mailer --yes --topic", "").err
    assert ottla("groups purge mailer --dry-run --json").facts["ready"] == 2
    assert purge_in_a_terminal("yes\n").code == 0
    publish("purged over HTTP")
    plan = post("GroupService/PlanPurge", groupId="mailer", topic="emails")["plan"]
    publish("newer")
    post("GroupService/PurgeGroup", groupId="mailer", plan=plan)

    assert ottla("groups resume mailer --json").facts["ended"] == pause
    assert pull() == ["newer"]
    assert (
        post("GroupService/PauseGroup", groupId="mailer")["pause"]
        == post("GroupService/ResumeGroup", groupId="mailer")["ended"]
    )
