"""A test case for unittest and Django."""

import atexit
import unittest
from functools import cache
from typing import ClassVar

from ottla.common.platforms import NODES_NEED_UNIX, can_run_nodes
from ottla.embedded.cluster import Embedded
from ottla.test_cluster.cluster import Cluster


class OttlaTestCase(unittest.TestCase):
    """Provides `self.cluster` in each test: three real nodes that all test cases of the process share.

    A class with its own cluster sets `nodes` or overrides `make_cluster`.
    """

    nodes: ClassVar[int] = 3
    cluster: Cluster

    @classmethod
    def make_cluster(cls) -> Cluster:
        """Return the cluster for the tests of this class."""
        return _shared(cls.nodes)

    def setUp(self) -> None:
        """Give the test its own view of the cluster."""
        super().setUp()
        self.cluster = self.make_cluster().named(self.id().rpartition(".")[2])


@cache
def _shared(nodes: int) -> Cluster:
    if not can_run_nodes():
        raise unittest.SkipTest(NODES_NEED_UNIX)
    embedded = Embedded(nodes=nodes)
    cluster = embedded.start()
    atexit.register(embedded.stop)
    return cluster
