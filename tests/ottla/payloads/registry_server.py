"""An in-memory schema registry for tests, which answers client requests like Confluent's."""

import base64
import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

NOT_FOUND = {"error_code": 40403, "message": "Schema not found"}


class RegistryServer(ThreadingHTTPServer):
    """Stores schemas and records the requests. `answers` and `hangs` make it misbehave."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.schemas: list[dict[str, Any]] = []
        self.subjects: dict[str, list[int]] = {}
        self.requests: list[str] = []
        self.users: set[str] = set()
        self.answers: list[tuple[int, bytes]] = []
        self.hangs = False
        self.closed = threading.Event()
        self._lock = threading.Lock()

    def register(self, subject: str, schema: dict[str, Any]) -> int:
        """Register a schema and return its id. Equal schemas get the same id."""
        kept = {key: schema[key] for key in ("schema", "schemaType", "references") if schema.get(key)}
        with self._lock:
            if kept not in self.schemas:
                self.schemas.append(kept)
            found = self.schemas.index(kept) + 1
            versions = self.subjects.setdefault(subject, [])
            if found not in versions:
                versions.append(found)
            return found

    def answer(self, method: str, path: str, query: str, body: Any) -> tuple[int, Any]:
        """Return the HTTP status and the JSON body for a request."""
        if found := re.fullmatch(r"/schemas/ids/(\d+)", path):
            number = int(found[1])
            if not 0 < number <= len(self.schemas):
                return 404, NOT_FOUND
            return self._formatted(self.schemas[number - 1], query)
        if found := re.fullmatch(r"/subjects/([^/]+)/versions", path):
            return 200, {"id": self.register(unquote(found[1]), body)}
        if found := re.fullmatch(r"/subjects/([^/]+)/versions/(\d+)", path):
            return self._version(unquote(found[1]), int(found[2]))
        if method == "POST" and (found := re.fullmatch(r"/subjects/([^/]+)", path)):
            subject = unquote(found[1])
            known = [
                place
                for place, each in enumerate(self.subjects.get(subject, ()), 1)
                if self.schemas[each - 1]["schema"] == body["schema"]
            ]
            return self._version(subject, known[0]) if known else (404, NOT_FOUND)
        return 404, {"error_code": 404, "message": "HTTP 404 Not Found"}

    def _formatted(self, schema: dict[str, Any], query: str) -> tuple[int, Any]:
        """Return .proto text unless the descriptor is requested. Only Protobuf schemas have one (as in Redpanda)."""
        wanted = parse_qs(query).get("format") == ["serialized"]
        if schema.get("schemaType") == "PROTOBUF":
            return 200, schema if wanted else {**schema, "schema": 'syntax = "proto3"; ...'}
        return (501, {"message": "Unsupported format"}) if wanted else (200, schema)

    def _version(self, subject: str, version: int) -> tuple[int, Any]:
        ids = self.subjects.get(subject, [])
        if not 0 < version <= len(ids):
            return 404, {"error_code": 40402, "message": f"Version {version} not found."}
        found = ids[version - 1]
        return 200, {"subject": subject, "id": found, "version": version, **self.schemas[found - 1]}


class _Handler(BaseHTTPRequestHandler):
    server: RegistryServer

    def do_GET(self) -> None:
        """Handle a request."""
        self._serve()

    do_POST = do_GET  # noqa: N815

    def _serve(self) -> None:
        server = self.server
        path, query = urlsplit(self.path)[2:4]
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        server.requests.append(f"{self.command} {path}")
        if server.hangs:
            server.closed.wait()
            return
        given = self.headers.get("Authorization", "").removeprefix("Basic ")
        if server.answers:
            status, text = server.answers.pop(0)
        elif server.users and base64.b64decode(given).decode() not in server.users:
            status, text = 401, b'{"error_code": 401, "message": "Unauthorized"}'
        else:
            status, told = server.answer(self.command, path, query, json.loads(body) if body else None)
            text = json.dumps(told).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """Suppress the request log."""


@contextmanager
def registry() -> Iterator[RegistryServer]:
    """Run a registry server until the block ends."""
    with RegistryServer() as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server
        finally:
            server.closed.set()
            server.shutdown()
            thread.join()
