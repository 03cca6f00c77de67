"""The first administrator is created once, and a node waits for that."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.failover.controller_client import ControllerUnavailableError
from ottla.cluster.node.access import first_admin
from ottla.cluster.settings.node_config import load
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.replies import ScramCredentialsAltered
from ottla.kraft.metadata.requests import AlterUserScramCredentials


def test_the_node_asks_until_the_cluster_has_had_a_user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(first_admin, "RETRY_S", 0)
    admin, asked = Mock(image=MetadataImage()), []

    async def change(_caller: object, request: AlterUserScramCredentials, _time: object) -> ScramCredentialsAltered:
        asked.append((request.only_first, {each.user for each in request.changes}))
        if len(asked) < 3:
            raise ControllerUnavailableError("no controller yet")
        # Another node was first.
        admin.image = MetadataImage(decoy_key=b"key")
        return ScramCredentialsAltered(users=())

    admin.change = change
    config = load(None, {"OTTLA_FIRST_ADMIN_PASSWORD": "canary"}, ["first.admin.name=root"])
    for _ in range(2):
        asyncio.run(first_admin.create_first_admin(config, admin))
    assert asked == [(True, {"root"})] * 3
    assert "canary" not in repr(config)


@pytest.mark.parametrize("content", [None, b"\n", b"\xff"])
def test_an_unusable_password_file_is_refused_without_its_name(content: bytes | None, tmp_path: Path) -> None:
    if content is not None:
        (tmp_path / "canary").write_bytes(content)
    config = load(None, {}, [f"first.admin.password.location={tmp_path / 'canary'}"])
    with pytest.raises(ConfigurationError, match=r"first\.admin\.password\.location") as raised:
        asyncio.run(first_admin.create_first_admin(config, Mock(image=MetadataImage())))
    assert "canary" not in str(raised.value)
