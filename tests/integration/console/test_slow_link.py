"""The console in a browser whose probes of all nodes take longer than a second."""

import re

import pytest
from playwright.sync_api import expect

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

SLOW_PROBES = """async () => {
    const realFetch = fetch;
    Object.assign(window, { ownProbes: 0, isDead: false });
    window.fetch = async (url, options) => {
        const isOwn = new URL(url, location.href).origin === location.origin;
        if (String(url).endsWith("/livez")) await new Promise((done) => setTimeout(done, 1500));
        if (isOwn && (isDead || String(url).includes("/live?"))) throw new TypeError("Failed to fetch");
        const response = await realFetch(url, options);
        ownProbes += isOwn && String(url).endsWith("/livez");
        return response;
    };
    (await import(document.querySelector("script[type=module]").src.replace("app.js", "ui/live.js"))).refreshLive();
}"""


def test_a_page_stays_on_a_slow_node_and_leaves_a_dead_one(cluster, tab):
    tab.expects_failed_requests = True
    own = cluster.node(1).http
    tab.visit(own, "/topics")
    tab.page.evaluate(SLOW_PROBES)
    tab.page.wait_for_function("() => window.ownProbes >= 3")
    expect(tab.page).to_have_url(f"http://{own}/topics")
    tab.page.evaluate("() => { window.isDead = true }")
    expect(tab.page).to_have_url(re.compile(rf"^http://(?!{re.escape(own)}/).*/topics$"))
