"""Read in Chromium: the page of examples/grpc/browser, and `fetch` with a login."""

import base64
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from ottla import Embedded
from ottla.local.cluster import LocalCluster
from ottla.sync import Admin, Producer
from tests.compat.messaging.programs import EXAMPLES
from tests.integration.console.tab import launched_browser

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("chromium")]

FETCH = """async ([url, headers]) => {
    const response = await fetch(url, {headers});
    document.body.textContent = "";
    const sink = new WritableStream({write: (text) => document.body.append(text)});
    response.body.pipeThrough(new TextDecoderStream()).pipeTo(sink);
    return response.status;
}"""
# Playwright keeps all pages visible.
SET_HIDDEN = """(value) => {
    Object.defineProperty(document, "hidden", {value, configurable: true});
    document.dispatchEvent(new Event("visibilitychange"));
}"""


@pytest.fixture(scope="module")
def page() -> Iterator[Page]:
    with launched_browser() as browser:
        yield browser.new_page(ignore_https_errors=True)


@pytest.fixture
def origin(tmp_path: Path) -> Iterator[str]:
    """A web server for the test's folder."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://localhost:{server.server_port}"
        server.shutdown()


def test_the_page_shows_each_record_once_across_restarts(page: Page, origin: str, tmp_path: Path) -> None:
    with Embedded(tmp_path / "data", processes=True, settings={"http.allowed.origins": origin}) as embedded:
        embedded.topic("orders")
        cluster, status = LocalCluster(tmp_path / "data"), page.get_by_role("status")
        html = (EXAMPLES / "browser/index.html").read_text("utf-8")
        (tmp_path / "index.html").write_text(html.replace("127.0.0.1:19391", cluster.node(1).http), "utf-8")
        page.goto(origin.replace("localhost", "127.0.0.1"))
        expect(status).to_contain_text("http.allowed.origins")
        page.goto(origin)
        with Producer(cluster.bootstrap) as producer:
            for step, fault in enumerate((None, cluster.stop, cluster.kill)):
                if fault is not None:
                    fault(1)
                    expect(status).to_have_text("Reconnecting")
                    cluster.start(1)
                producer.send_and_wait("orders", b"<b>%d" % step, key=b"apple")
                expect(status).to_have_text("Live")
                expect(page.get_by_role("listitem")).to_have_text([f"apple <b>{n}" for n in range(step + 1)])
            page.route("**/Read?*", lambda route: route.fulfill(status=502), times=1)
            page.evaluate(SET_HIDDEN, True)
            expect(status).to_have_text("Paused")
            producer.send_and_wait("orders", b"<b>3", key=b"apple")
            page.evaluate(SET_HIDDEN, False)
            expect(page.get_by_role("listitem")).to_have_text([f"apple <b>{n}" for n in range(4)])
            cluster.pause(1)
            expect(status).to_have_text("Reconnecting")
            cluster.resume(1)
            expect(status).to_have_text("Live")
        with Admin(cluster.bootstrap) as admin:
            admin.delete_topic("orders")
        expect(status).to_contain_text("orders")


def test_fetch_reads_with_a_login_until_the_user_is_deleted(page: Page, origin: str, tmp_path: Path) -> None:
    settings = {"http.allowed.origins": origin, "super.users": "User:admin;User:anna"}
    with Embedded(tmp_path / "data", processes=True, secure=True, settings=settings) as embedded:
        embedded.topic("orders")
        cluster, body = LocalCluster(tmp_path / "data"), page.locator("body")
        url = f"https://{cluster.node(1).http}/ottla.v1.MessagingService/Read?topic=orders"
        page.goto(origin)
        assert page.evaluate(FETCH, [url, {}]) == 401
        with Admin(cluster.admin_access()) as admin:
            for user, expected in (("ben", '"code":"permission_denied"'), ("anna", '"caughtUp":true')):
                admin.set_password(user, "a long password")
                login = base64.b64encode(f"{user}:a long password".encode()).decode()
                assert page.evaluate(FETCH, [url, {"Authorization": f"Basic {login}", "Last-Event-ID": ""}]) == 200
                expect(body).to_contain_text(expected)
            admin.delete_user("anna")
        expect(body).to_contain_text('event: failure data: {"code":"unauthenticated"')
