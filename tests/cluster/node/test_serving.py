"""A node that reports that it serves can answer requests."""

import asyncio
from pathlib import Path

import pytest

from ottla.storage.log_directory import LogDirectory
from tests.support.console_node import one_node


async def test_a_new_node_checks_acls_while_it_still_writes_the_cluster_id(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_cluster_id, disk_responds = LogDirectory.set_cluster_id, asyncio.Event()

    async def slowly(directory: LogDirectory, cluster_id: str) -> None:
        await disk_responds.wait()
        await set_cluster_id(directory, cluster_id)

    monkeypatch.setattr(LogDirectory, "set_cluster_id", slowly)
    async with one_node(tmp_path, "authorizer.class.name=standard", "allow.everyone.if.no.acl.found=true") as one:
        status, body = await one.ask_api("GET", "/brokers")
        disk_responds.set()
        assert status == 200, body
