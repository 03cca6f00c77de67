"""The clients of roles.py."""

import pytest

from tests.compat.clients.roles import TOOLCHAINS, Client, build


@pytest.fixture(
    scope="session",
    params=[pytest.param(name, marks=[pytest.mark.needs(tool)] if tool else []) for name, tool in TOOLCHAINS.items()],
)
def client(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Client:
    """Each client in turn."""
    return build(request.param, tmp_path_factory.mktemp("client"))
