"""An existing cluster gets logins and ACLs, as docs/operations/security.md describes it."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from ottla.cli.main.program import app
from tests.integration.security.login_node import LoginNode
from tests.integration.security.tls_cluster import write_toml
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


def test_logins_are_enabled_on_an_existing_cluster(tmp_path: Path) -> None:
    node = LoginNode(tmp_path)
    secured = node.node.settings()
    plain = {key: secured[key] for key in ("node.id", "controller.quorum.voters", "listeners", "log.dir")}
    write_toml(node.node.config, plain)
    with subprocess.Popen([sys.executable, "-m", "ottla", "server", "--config", node.node.config]) as without_logins:
        try:
            command(node, "cluster", "check", "--wait", f"{LIMIT_S}s")
            command(node, "topics", "create", "orders")
        finally:
            without_logins.terminate()
    protocols = secured["listener.security.protocol.map"]
    both = {
        "listener.security.protocol.map": protocols.replace("SASL_PLAINTEXT", "PLAINTEXT"),
        "super.users": "User:admin;User:ANONYMOUS",
    }
    write_toml(node.node.config, secured | both)
    try:
        asyncio.run(node.local.up())
        command(node, "users", "create", "anna", "--password-file", str(node.password_file))
        command(node, "acls", "add", "--allow", "User:anna", "--producer", "--topic", "orders")
        node.local.down()
        write_toml(node.node.config, secured)
        asyncio.run(node.local.up())
        for user in ("admin", "anna"):
            code, output = node.command("topics", "list", user=user)
            assert (code, "orders" in output) == (0, True), output
    finally:
        node.local.down()


def command(node: LoginNode, *words: str) -> None:
    result = CliRunner().invoke(app, [*words, "--bootstrap", node.node.grpc])
    assert result.exit_code == 0, result.output
