"""A node does not lose its logins or its authorizer by accident."""

import asyncio
import random
from pathlib import Path

import msgspec
import pytest
from structlog.testing import capture_logs

from ottla.client.admin import Admin
from ottla.client.security.acl_roles import CLUSTER_NAME, allowing_acls
from ottla.cluster.errors import ConfigurationError
from ottla.cluster.node.node import Node
from ottla.cluster.settings.node_config import load
from ottla.local.ports import free_base_port
from ottla.storage import checkpoint, clean_stop
from ottla.storage.log_directory import META_FILE
from ottla.v1.admin_pb2 import ACL_RESOURCE_TYPE_CLUSTER
from tests.support.timeouts import LIMIT_S

LOGINS = "listener.security.protocol.map=KAFKA:SASL_PLAINTEXT"
AUTHORIZER = "authorizer.class.name=standard"
INTENDED = "allow.security.removal=true"


def start_and_stop(folder: Path, *settings: str, adds_acl: bool = False) -> list[str]:
    """Run a node until it serves, and return its warnings."""
    port = free_base_port(1, random.Random()) + 1
    listeners = f"listeners=GRPC://127.0.0.1:{port},KAFKA://127.0.0.1:0,PEER://127.0.0.1:{port + 100}"
    node = Node(load(None, {}, [f"log.dir={folder}", listeners, "super.users=User:ANONYMOUS", *settings]))

    async def stop_when_serving() -> None:
        async with asyncio.timeout(LIMIT_S):
            await node.serving.wait()
        if adds_acl:
            async with Admin(f"127.0.0.1:{port}") as admin:
                await admin.create_acls(allowing_acls("User:a", ["describe"], ACL_RESOURCE_TYPE_CLUSTER, CLUSTER_NAME))
        node.stop()

    async def run() -> None:
        await asyncio.gather(node.run_node(), stop_when_serving())

    with capture_logs() as lines:
        asyncio.run(run())
    return [line["event"] for line in lines if line["log_level"] == "warning"]


def test_a_node_keeps_its_logins_and_its_authorizer_unless_their_removal_is_allowed(tmp_path: Path) -> None:
    start_and_stop(tmp_path, LOGINS, AUTHORIZER, adds_acl=True)
    for settings, removed in (([], "logins and an authorizer"), ([LOGINS], "an authorizer"), ([AUTHORIZER], "logins")):
        with pytest.raises(ConfigurationError, match=f"last ran with {removed}, .*{INTENDED}"):
            start_and_stop(tmp_path, *settings)
    assert (tmp_path / clean_stop.FILE).exists()
    assert "security removed, as allow.security.removal permits" in start_and_stop(tmp_path, INTENDED)
    assert "the cluster has ACLs, but this node does not enforce them" in start_and_stop(tmp_path)


def test_data_without_that_record_is_protected(tmp_path: Path) -> None:
    start_and_stop(tmp_path, LOGINS)
    version, payload = checkpoint.decode((tmp_path / META_FILE).read_bytes(), META_FILE)
    meta = msgspec.json.decode(payload)
    del meta["access_controls"]
    (tmp_path / META_FILE).write_bytes(checkpoint.encode(msgspec.json.encode(meta), version))
    with pytest.raises(ConfigurationError, match="last ran with logins or an authorizer"):
        start_and_stop(tmp_path)
    (tmp_path / "recovery/notes").touch()
    start_and_stop(tmp_path)
    assert (tmp_path / "recovery/notes").exists()
