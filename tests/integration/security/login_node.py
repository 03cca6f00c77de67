"""A real node all of whose client listeners need a login, and whose secrets are easy to search for."""

import json
import ssl
import time
import urllib.error
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from typer.testing import CliRunner

from ottla import ClientConfig
from ottla.cli.main.program import app
from ottla.common.clock import wall_ms
from ottla.local.layout import HTTP_OFFSET
from ottla.test_cluster.waiting import ConditionWait
from tests.cluster.security.authentication.provider import AUDIENCE, ISSUER, token, write_key_set
from tests.integration.security.tls_cluster import TlsCluster, write_toml
from tests.support.certificates import client_context
from tests.support.timeouts import LIMIT_S

CANARY = "c4nary"
"""Every password of these tests contains it."""
ADMIN_PASSWORD = f"{CANARY}-of-admin"
PROTOCOLS = (
    "GRPC:SASL_PLAINTEXT,HTTP:SASL_PLAINTEXT,KAFKA:SASL_PLAINTEXT,GRPC_TLS:SASL_SSL,HTTP_TLS:SASL_SSL,"
    "KAFKA_TLS:SASL_SSL,HTTP_MTLS:SSL"
)


class LoginNode:
    """One node with the first user `admin`. GRPC_TLS and HTTP_MTLS require a certificate; HTTP_TLS asks for one."""

    def __init__(self, folder: Path, settings: Mapping[str, str] | None = None) -> None:
        self.folder = folder
        self.tls = TlsCluster(folder, 1)
        self.local, self.node = self.tls.local, self.tls.local.node(1)
        self.data = Path(self.node.settings()["log.dir"])
        self.https = f"127.0.0.1:{int(self.tls.grpc[1].rpartition(':')[2]) + HTTP_OFFSET}"
        self.https_with_certificate = self.https.replace("127.0.0.1", "127.0.0.2")
        self.password_file = folder / "password"
        self.password_file.write_text(f"{ADMIN_PASSWORD}\n")
        self.tokens: list[str] = []
        self.tls.configure(
            {
                "listener.security.protocol.map": PROTOCOLS,
                "listener.name.grpc_tls.ssl.client.auth": "required",
                "listener.name.http_tls.ssl.client.auth": "requested",
                "listener.name.http_mtls.ssl.client.auth": "required",
                "sasl.oauthbearer.jwks.endpoint.url": write_key_set(folder / "jwks.json", "ec"),
                "sasl.oauthbearer.expected.issuer": ISSUER,
                "sasl.oauthbearer.expected.audience": AUDIENCE,
                "sasl.oauthbearer.clock.skew.seconds": "0",
                "first.admin.password.location": str(self.password_file),
                "authorizer.class.name": "standard",
                "super.users": "User:admin;User:tina",
                "offsets.topic.num.partitions": "1",
                "log.level": "debug",
                **(settings or {}),
            }
        )
        written = self.node.settings()
        listeners = f"{written['listeners']},HTTP_TLS://{self.https},HTTP_MTLS://{self.https_with_certificate}"
        write_toml(self.node.config, {**written, "listeners": listeners})

    def new_token(self, lifetime_s: float = 3600, subject: str = "tina") -> str:
        self.tokens.append(token(wall_ms() // 1000 + lifetime_s, sub=subject))
        return self.tokens[-1]

    def client(self, user: str = "admin", password: str = ADMIN_PASSWORD) -> ClientConfig:
        return ClientConfig(self.client_settings({"sasl.username": user, "sasl.password": password}))

    def client_settings(self, login: Mapping[str, str]) -> dict[str, str]:
        return {"bootstrap.servers": self.node.grpc, "security.protocol": "SASL_PLAINTEXT", **login}

    def command(self, *words: str, user: str = "admin", password: str = ADMIN_PASSWORD) -> tuple[int, str]:
        """Run `ottla` with a login, and return its exit code and output."""
        settings = self.client_settings({"sasl.username": user, "sasl.password": password})
        file = write_toml(self.folder / "client.toml", settings)
        result = CliRunner().invoke(app, words, env={"OTTLA_CLIENT_CONFIG": str(file)})
        return result.exit_code, result.output

    def http(
        self, path: str, authorization: str = "", body: bytes | None = None, tls: ssl.SSLContext | None = None
    ) -> tuple[int, str]:
        """Return the status and the body."""
        headers = {"Content-Type": "application/json", **({"Authorization": authorization} if authorization else {})}
        url = f"https://{self.https}" if tls else f"http://{self.node.http}"
        try:
            answer = urllib.request.urlopen(
                urllib.request.Request(url + path, body, headers), None, LIMIT_S, context=tls
            )
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            return answer.status, answer.read().decode()

    def tls_context(self, client: str = "") -> ssl.SSLContext:
        return client_context(self.tls.certs.ca, self.tls.certs.create_client(client) if client else None)

    def audit_text(self) -> str:
        return (self.data / "audit" / "audit.log").read_text()

    def audited(self, **fields: str) -> list[dict[str, Any]]:
        """Wait until the audit log has events with these fields, and return them."""
        wait = ConditionWait(f"the audit log has {fields}", LIMIT_S)
        while True:
            events = map(json.loads, self.audit_text().split("\n")[:-1])
            if found := [each for each in events if fields.items() <= each.items()]:
                return found
            wait.record_obstacle("no such event")
            time.sleep(wait.pause_s)
