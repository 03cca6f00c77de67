"""A browser breaks nodes in the lab, and sees the failovers and the quorum."""

import asyncio
import json
import re
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import msgspec
import pytest
from playwright.sync_api import Locator, expect

from ottla.common.clock import wall_ms
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.layout import LocalNode
from ottla.local.processes import has_ended
from tests.cluster.console.events.test_failover_timeline import BUSY, event, failovers, fenced, written
from tests.integration.conftest import running
from tests.integration.console.tab import ConsoleTab
from tests.integration.console.threads import run_in_thread
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

DRAW_FAILOVER = """async (failover) => {
    const { html, render } = await import("/static/ui/preact.js");
    const { FailoverPicture } = await import("/static/pages/events/failover_picture.js");
    const box = document.body.appendChild(Object.assign(document.createElement("div"), { id: "drawn" }));
    render(html`<${FailoverPicture} failover=${failover} rows=${1} />`, box);
}"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    yield from running(tmp_path_factory.mktemp("lab"), {"leader.imbalance.check.interval.seconds": "1"})


def ask_api(node: LocalNode, path: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = Request(f"{node.http_url}/api/v1{path}", data, {"Content-Type": "application/json"})
    with urlopen(request, timeout=LIMIT_S) as response:
        return json.load(response)


def card(tab: ConsoleTab, node_id: int) -> Locator:
    return tab.page.get_by_role("region", name=f"Node {node_id}")


def expect_all_serving(tab: ConsoleTab) -> None:
    expect(tab.page.get_by_text("Serving", exact=True)).to_have_count(3)


def test_killing_the_leader_that_serves_the_page_draws_the_failover(lab: LocalCluster, tab: ConsoleTab) -> None:
    page, tab.expects_failed_requests = tab.page, True
    tab.visit(lab.nodes[0].http, "/lab")
    name = page.locator(".lab-node", has_text="Quorum leader").get_attribute("aria-label") or ""
    leader = lab.node(int(name.split()[1]))
    old_pid = processes.pid(leader)
    tab.visit(leader.http, "/lab")
    page.get_by_role("button", name="Kill the leader").click()

    expect(page.get_by_role("heading", name=f"{name} was killed: new leaders after")).to_be_visible()
    assert leader.http not in page.url
    for step in (
        "Connection lost",
        "Quorum election",
        "Fenced, leaders elected",
        "Wait for the next record",
        "First ack",
    ):
        expect(page.get_by_role("list", name="Steps")).to_contain_text(step)
    expect(page.get_by_role("list", name="Partitions")).to_contain_text("ottla-lab-")
    expect(page.locator(".lab-load")).to_contain_text("0 failed")
    page.get_by_role("button", name="Stop the load").click()
    tab.check_page()
    expect(page.get_by_text("The node was back after")).to_be_visible()
    expect_all_serving(tab)
    assert processes.pid(leader) not in (None, old_pid)

    # The new process has measured nothing of this; it has the events from the others.
    tab.visit(leader.http, page.get_by_role("link", name="Details").get_attribute("href") or "")
    expect(page.get_by_role("heading", name=f"{name} was killed")).to_be_visible()
    expect(page.locator(".stat dt")).to_have_text(["New leaders after", "Wait for the next record", "Refused batches"])
    tab.check_page()
    page.get_by_role("link", name="Quorum", exact=True).click()
    expect(page.get_by_role("table", name="Elections")).to_contain_text(f"{name}, the leader, is reported dead")
    expect(page.get_by_role("table", name="Members").get_by_text("Follower")).to_have_count(2)
    expect(page.get_by_role("table", name="Metadata log")).to_contain_text(f"node {leader.node_id} is unfenced")
    tab.check_page()


def test_the_loss_of_the_majority_is_an_outage_until_service_resumes(lab: LocalCluster, tab: ConsoleTab) -> None:
    tab.expects_failed_requests = True
    tab.visit(lab.nodes[0].http, "/lab")
    name = tab.page.locator(".lab-node", has_text="Quorum leader").get_attribute("aria-label") or ""
    leader = lab.node(int(name.split()[1]))
    followers = [node.node_id for node in lab.nodes if node != leader]
    tab.visit(leader.http, "/failovers")
    newest = tab.page.get_by_role("table", name="Outages").locator("tbody tr[aria-rowindex]").first
    before_ms = wall_ms()
    for node_id in followers:
        lab.pause(node_id)
    paused_ms = wall_ms()
    try:
        expect(newest).to_contain_text(re.compile(r"Not yet.*began ([5-9]|\d\d)"))
    finally:
        resumed_ms = wall_ms()
        for node_id in followers:
            lab.resume(node_id)
    expect(newest).to_contain_text(re.compile(r"Node \d[\d.]+\ss"))
    outage = ask_api(leader, "/failovers")["outages"][0]
    # The leader renews its own lease until it notices the silence.
    assert before_ms - 2000 < outage["began_ms"] < paused_ms + 2000 < resumed_ms <= outage["ended_ms"] + 100
    tab.check_page()


def test_a_step_whose_beginning_is_unknown_has_no_duration(lab: LocalCluster, tab: ConsoleTab) -> None:
    tab.visit(lab.nodes[0].http, "/failovers")
    (failover,) = failovers(*fenced(57, 10, BUSY))
    tab.page.evaluate(DRAW_FAILOVER, msgspec.to_builtins(failover))
    expect(tab.page.locator("#drawn").get_by_role("list", name="Steps").locator(".lane-time")).to_have_text(["–"])


def test_a_late_record_does_not_dwarf_the_steps_of_a_failover(lab: LocalCluster, tab: ConsoleTab) -> None:
    tab.visit(lab.nodes[0].http, "/failovers")
    (failover,) = failovers(event(0, "connection_lost"), *fenced(57, 10, BUSY), *written(6700, 6705, BUSY))
    tab.page.evaluate(DRAW_FAILOVER, msgspec.to_builtins(failover))
    steps = tab.page.locator("#drawn").get_by_role("list", name="Steps").get_by_role("listitem")
    expect(steps.filter(has_text="Wait for the next record")).to_contain_text("6.6 s")
    election = steps.filter(has_text="leaders elected")
    bar, track = (election.locator(part).evaluate("each => each.offsetWidth") for part in (".bar", ".track"))
    assert bar >= track / 4


def test_slow_isolate_and_pause_have_an_effect_and_end(lab: LocalCluster, tab: ConsoleTab) -> None:
    page, tab.expects_failed_requests = tab.page, True
    tab.visit(lab.nodes[0].http, "/lab")
    expect_all_serving(tab)
    # The button's 15 s may be too short for a busy machine.
    ask_api(lab.nodes[0], "/lab/faults", {"node_id": 2, "fault": "slow", "duration_s": 60})
    expect(card(tab, 2)).to_contain_text("Slow, ends")
    load = Request(f"{lab.nodes[0].http_url}/api/v1/lab/load", b"{}", {"Content-Type": "application/json"})
    with urlopen(load, timeout=LIMIT_S) as events:
        samples = (json.loads(line[5:]) for line in events if line.startswith(b'data: {"time_ms"'))
        # The node delays nothing until it is in the ISRs again, if another test has killed it.
        assert any(each["acknowledged"] and each["latency_median_ms"] >= 90 for each in islice(samples, 120))
    page.get_by_role("button", name="Heal node 2").click()
    expect_all_serving(tab)

    page.get_by_role("button", name="Isolate node 2").click()
    expect(page.get_by_role("heading", name="Node 2 was isolated")).to_be_visible()
    expect(page.get_by_role("list", name="Steps")).to_contain_text("Silence")
    expect(page.get_by_text("The node was back after")).to_be_visible()

    page.get_by_role("button", name="Pause node 3").click()
    expect(page.get_by_role("heading", name="Node 3 was paused")).to_be_visible()
    expect(page.get_by_text("The node was back after")).to_be_visible()


def test_without_a_majority_the_quorum_page_says_what_to_do_and_down_leaves_nothing(
    lab: LocalCluster, tab: ConsoleTab
) -> None:
    tab.expects_failed_requests = True
    tab.visit(lab.nodes[0].http, "/quorum")
    killed = processes.pid(lab.node(2))
    for node_id, fault in (2, "kill"), (3, "pause"):
        ask_api(lab.nodes[0], "/lab/faults", {"node_id": node_id, "fault": fault, "duration_s": 60})
    expect(tab.page.get_by_text(re.compile("an election needs 2. Start node 2 or 3"))).to_be_visible()
    tab.page.goto("about:blank")
    run_in_thread(until(lambda: processes.pid(lab.node(2)) not in (None, killed)))
    run_in_thread(until(lambda: processes.state(lab.node(3)) is processes.ProcessState.PAUSED))
    successor, paused = processes.pid(lab.node(2)), processes.pid(lab.node(3))
    (helper,) = Path(f"/proc/{paused}/task/{paused}/children").read_text().split()
    assert lab.down() == [1, 2, 3]
    run_in_thread(until(lambda: all(has_ended(pid) for pid in (int(helper), successor) if pid)))


async def until(condition: Callable[[], bool]) -> None:
    """Wait for less than the 60 s after which the faults end by themselves."""
    async with asyncio.timeout(LIMIT_S / 5):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.02)
