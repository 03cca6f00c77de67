"""One secure node, and a client of its HTTP listener."""

import asyncio
import json
import random
import ssl
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from http.client import HTTPSConnection
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Producer
from ottla.test_cluster.waiting import ConditionWait
from tests.integration.node_logs import assert_quiet
from tests.support.timeouts import LIMIT_S, LONG_LEASE


class OperationAnswer(NamedTuple):
    """body: the JSON, the list of a stream's events, or other text."""

    status: int
    body: Any


class OperationsClient:
    """Calls the API as one user, or without a login if the name is empty."""

    def __init__(self, cluster: LocalCluster, user: str, password: str) -> None:
        self.cluster = cluster
        self.login = "Basic " + b64encode(f"{user}:{password}".encode()).decode() if user else ""
        self._tls = ssl.create_default_context(cafile=cluster.security.ca)

    def call(self, method: str, path: str, **body: Any) -> OperationAnswer:
        return self.ask_listener(method, f"/api/v1{path}", body)

    def ask_listener(self, method: str, path: str, body: object = None) -> OperationAnswer:
        """Send a request for any path of the listener."""
        headers = {"Content-Type": "application/json"} | ({"Authorization": self.login} if self.login else {})
        with closing(HTTPSConnection(self.cluster.nodes[0].http, timeout=LIMIT_S, context=self._tls)) as client:
            client.request(method, path, None if method == "GET" else json.dumps(body), headers)
            response = client.getresponse()
            text = response.read().decode()
        if "json" in response.headers["Content-Type"]:
            return OperationAnswer(response.status, json.loads(text))
        if response.headers["Content-Type"] != "text/event-stream":
            return OperationAnswer(response.status, text)
        events = [each.removeprefix("data:") for each in text.split("\n\n") if each.startswith("data:")]
        return OperationAnswer(response.status, [json.loads(each) for each in events])

    def first_events(self, path: str, count: int) -> list[Any]:
        """Return the first events of a stream that does not end, without its ticks."""
        with closing(HTTPSConnection(self.cluster.nodes[0].http, timeout=LIMIT_S, context=self._tls)) as client:
            client.request("GET", f"/api/v1{path}", None, {"Authorization": self.login})
            lines = (each for each in client.getresponse() if each.startswith(b"data: {"))
            return [json.loads(each.removeprefix(b"data: ")) for each in islice(lines, count)]

    def do(self, method: str, path: str, **body: Any) -> Any:
        answer = self.call(method, path, **body)
        assert answer.status == 200, answer.body
        return answer.body

    def get_when(self, path: str, holds: Callable[[Any], object]) -> Any:
        wait = ConditionWait(f"GET {path} has the expected content", LIMIT_S)
        while (answer := self.call("GET", path)).status != 200 or not holds(answer.body):
            wait.record_obstacle(str(answer.body))
            time.sleep(wait.pause_s)
        return answer.body

    def send_orders(self, topic: str, orders: list[tuple[str, dict[str, Any]]]) -> None:
        with Producer(self.cluster.admin_access()) as producer:
            for key, order in orders:
                producer.send(topic, json.dumps(order).encode(), key=key.encode())


def running_secure_node(folder: Path, settings: Mapping[str, str]) -> Iterator[OperationsClient]:
    """Yield the admin's client."""
    port = free_base_port(1, random.Random())
    cluster = LocalCluster.init(folder, nodes=1, base_port=port, settings={**LONG_LEASE, **settings}, secure=True)
    try:
        asyncio.run(cluster.up(cluster.start_stopped()))
        yield OperationsClient(cluster, "admin", cluster.security.password_file.read_text().strip())
    finally:
        cluster.down()
        assert_quiet(node.log for node in cluster.nodes)
