"""The console's pages and static files, on a node whose broker is still starting."""

import asyncio
import gzip
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import pytest

from ottla.cluster.console.site.pages import ConsolePages
from ottla.cluster.console.site.static_files import FOLDER
from ottla.cluster.node.http_endpoints import HttpEndpoints
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.node_config import NodeConfig
from tests.cluster.console.served_site import SiteClients
from tests.support.timeouts import LIMIT_S


@asynccontextmanager
async def starting_node(config: NodeConfig) -> AsyncIterator[SiteClients]:
    endpoint = Endpoint("HTTP", "127.0.0.1", 0)
    endpoints = HttpEndpoints(config, [endpoint], NodeSecurity(config))
    clients = SiteClients(endpoints.listeners[0].port)
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(endpoints.serve_endpoints({"HTTP": endpoint}))
        await endpoints.listeners[0].opened.wait()
        try:
            yield clients
        finally:
            clients.close_clients()
            serving.cancel()


async def test_pages_say_that_the_node_is_starting() -> None:
    async with starting_node(NodeConfig()) as clients:
        for path in ("/", "/topics/a/messages", "/api/v1/session"):
            answer = await clients.call(path)
            assert (answer.status, b"The node is starting" in answer.body) == (503, True)
        assert (await clients.call("/lab")).status == 404


async def test_a_disabled_console_has_no_paths() -> None:
    async with starting_node(NodeConfig(console_enable=False, lab_enable=True)) as clients:
        for path in ("/", "/lab", "/static/app.js", "/api/v1/session", "/api/v1/openapi.json"):
            assert (await clients.call(path)).status == 404
        assert (await clients.call("/livez")).status == 200


async def test_files_are_compressed_and_not_sent_twice() -> None:
    async with starting_node(NodeConfig()) as clients:
        first = await clients.call("/static/app.js", {"Accept-Encoding": "gzip"})
        assert gzip.decompress(first.body) == (FOLDER / "app.js").read_bytes()
        cached = {"If-None-Match": first.headers["etag"]}
        assert (await clients.call("/static/app.js", cached)).status == 304
        assert (await clients.call("/api/v1/openapi.json", cached)).body == (FOLDER / "openapi.json").read_bytes()


def test_all_pages_together_are_smaller_than_the_limit_for_one() -> None:
    files = [each for each in FOLDER.rglob("*") if each.suffix in (".html", ".js", ".css", ".svg")]
    assert sum(len(gzip.compress(each.read_bytes())) for each in files) < 150_000


def test_the_page_preloads_exactly_the_imports_of_its_script() -> None:
    modules = [FOLDER.resolve() / "app.js"]
    for module in modules:
        names = re.findall(r'^(?:import|export) .* from "(.+)";$', module.read_text(encoding="utf-8"), re.MULTILINE)
        modules += {(module.parent / each).resolve() for each in names} - set(modules)
    preloaded = re.findall(r'"modulepreload" href="/static/(.+)"', (FOLDER / "index.html").read_text(encoding="utf-8"))
    assert {FOLDER.resolve() / each for each in preloaded} == set(modules[1:])


def test_a_path_cannot_leave_the_folder() -> None:
    outside = FOLDER.resolve().parents[2] / "tests" / "compat" / "oracle.json"
    assert outside.is_file()
    relative = "../../../tests/compat/oracle.json"
    names = [
        relative,
        f"ui/../{relative}",
        quote(str(outside)),
        relative.replace("..", "%2e%2e"),
        relative.replace("/", "%2f"),
    ]

    async def run() -> None:
        async with starting_node(NodeConfig()) as clients:
            for name in (*names, "", "ui", "README.md", "app.js/x.js", "app.js%00.js", "a" * 5000 + ".js"):
                assert (await clients.call(f"/static/{name}")).status == 404, name

    asyncio.run(run())


@pytest.mark.parametrize(
    ("path", "prefix", "script"),
    [
        ("/", "", "./static/app.js"),
        ("/topics/a/messages", "", "../../static/app.js"),
        ("/groups/a/b", "/tools/ottla/", "/tools/ottla/static/app.js"),
        ("/topics", "//other.example", "./static/app.js"),
        ("/topics", '/"><script>', "./static/app.js"),
    ],
)
def test_a_page_finds_its_files_under_any_prefix(path: str, prefix: str, script: str) -> None:
    request: Any = SimpleNamespace(method="GET", path=path, headers={"x-forwarded-prefix": prefix})
    response = asyncio.run(ConsolePages().answer_page(request, []))
    assert f'<script type="module" src="{script}">'.encode() in b"".join(response.body)
