"""A cluster with TLS, logins and ACLs whose nodes have different host names, and a client of its console's API."""

import asyncio
import json
import random
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Admin
from ottla.test_cluster.waiting import ConditionWait
from tests.integration.node_logs import assert_quiet
from tests.support.timeouts import LIMIT_S

PASSWORD = "correct horse battery"
READ_ONLY_NODE = 3


class ApiAnswer(NamedTuple):
    status: int
    body: Any
    headers: Mapping[str, str]


class SecureConsole:
    """Node 1 is advertised as 127.0.0.1 and the others as localhost, so a browser does not share their cookies."""

    def __init__(self, folder: Path, more_settings: Mapping[str, str] | None = None) -> None:
        settings = {"offsets.topic.num.partitions": "1", **(more_settings or {})}
        self.cluster = LocalCluster.init(
            folder, base_port=free_base_port(3, random.Random()), settings=settings, secure=True
        )
        for node in self.cluster.nodes[1:]:
            more = f'"advertised.listeners" = "HTTP://{self.address(node.node_id)}"\n'
            more += '"console.read.only" = true\n' * (node.node_id == READ_ONLY_NODE)
            node.config.write_text(node.config.read_text() + more)
        self._tls = ssl.create_default_context(cafile=self.cluster.security.ca)

    def address(self, node_id: int) -> str:
        """Return the host and port that the node advertises to browsers."""
        http = self.cluster.node(node_id).http
        return http if node_id == 1 else http.replace("127.0.0.1", "localhost")

    def admin(self) -> Admin:
        return Admin(self.cluster.admin_access())

    def add_user(self, user: str) -> None:
        with self.admin() as admin:
            admin.set_password(user, PASSWORD)
        for node in self.cluster.nodes:
            self.until_status(200, node.node_id, "POST", "/api/v1/session", {}, {"user": user, "password": PASSWORD})

    @contextmanager
    def opened(
        self, node_id: int, method: str, path: str, headers: Mapping[str, str], body: object = None
    ) -> Iterator[HTTPResponse]:
        with closing(HTTPSConnection(self.cluster.node(node_id).http, timeout=LIMIT_S, context=self._tls)) as client:
            text = None if body is None else json.dumps(body)
            client.request(method, path, text, {"Content-Type": "application/json", **headers})
            yield client.getresponse()

    def call(self, node_id: int, method: str, path: str, headers: Mapping[str, str], body: object = None) -> ApiAnswer:
        """Send a request. For a stream, return the first event that is not a tick; a failure has its own status."""
        with self.opened(node_id, method, path, headers, body) as response:
            if response.headers["Content-Type"] == "text/event-stream":
                event = json.loads(next(line for line in response if line.startswith(b"data: {"))[len("data: ") :])
                return ApiAnswer(event.get("status", 200), event, dict(response.headers))
            is_json = "json" in response.headers["Content-Type"]
            return ApiAnswer(response.status, json.load(response) if is_json else None, dict(response.headers))

    def until_status(
        self, status: int, node_id: int, method: str, path: str, headers: Mapping[str, str], body: object = None
    ) -> ApiAnswer:
        wait = ConditionWait(f"node {node_id} answers {method} {path} with {status}", LIMIT_S)
        while (answer := self.call(node_id, method, path, headers, body)).status != status:
            wait.record_obstacle(str(answer.body))
            time.sleep(wait.pause_s)
        return answer

    def log_in(self, user: str, node_id: int = 1, password: str = PASSWORD) -> dict[str, str]:
        """Return the header with the cookie."""
        answer = self.call(node_id, "POST", "/api/v1/session", {}, {"user": user, "password": password})
        return {"Cookie": answer.headers["Set-Cookie"].partition(";")[0]}


def running_secure_console(folder: Path, settings: Mapping[str, str] | None = None) -> Iterator[SecureConsole]:
    made = SecureConsole(folder, settings)
    try:
        asyncio.run(made.cluster.up(made.cluster.start_stopped()))
        yield made
    finally:
        made.cluster.down()
        assert_quiet(node.log for node in made.cluster.nodes)
