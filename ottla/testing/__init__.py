"""Test support: pytest fixtures, a unittest test case, a container for Testcontainers, and `TestApp` for handlers.

Start with `plugin.py` for the fixtures, which use real nodes, or with `app.py` for `TestApp`, which runs on
`memory_cluster.py`.
"""

# This module imports nothing, because every pytest session with Ottla installed loads it.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from ottla.test_cluster.cluster import Cluster as Cluster
    from ottla.testing.app import AsyncTestApp as AsyncTestApp
    from ottla.testing.app import TestApp as TestApp
    from ottla.testing.case import OttlaTestCase as OttlaTestCase
    from ottla.testing.container import OttlaContainer as OttlaContainer

_HOMES = {
    "AsyncTestApp": "ottla.testing.app",
    "Cluster": "ottla.test_cluster.cluster",
    "OttlaContainer": "ottla.testing.container",
    "OttlaTestCase": "ottla.testing.case",
    "TestApp": "ottla.testing.app",
}

# There is no `__dir__`, because freezegun reads every name in it, which would import Docker's client.
__all__ = list(_HOMES)


def __getattr__(name: str) -> Any:
    from importlib import import_module

    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'ottla.testing' has no attribute {name!r}")
    return getattr(import_module(home), name)
