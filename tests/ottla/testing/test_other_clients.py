"""Third-party clients work on the fixture's nodes as on real processes, even when a leader is killed."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from ottla.test_cluster.cluster import Cluster
from tests.compat.clients.programs import EVERYTHING, FAILOVER, built, python, run, with_needs
from tests.support.client_cluster import FRAMEWORKS, IN_HERE

pytestmark = pytest.mark.level("nightly")

ELSEWHERE = ["quix", "java"]


@pytest.mark.parametrize("name", with_needs([*IN_HERE, *ELSEWHERE]))
def test_a_client_finds_what_it_expects(name: str, ottla_cluster: Cluster, tmp_path: Path) -> None:
    command = built(name, tmp_path / "built") if name in ELSEWHERE else python(name)
    with ExitStack() as healing:

        def kill_leader(topic: str) -> None:
            healing.enter_context(ottla_cluster.kill_leader(topic))

        found = run([*command, ottla_cluster.kafka], kill_leader, tmp_path / "errors")
        assert found.failed == [], found.errors
        assert found.passed == FRAMEWORKS.get(name, EVERYTHING)
        failover = [*command, ottla_cluster.kafka, "failover"]
        found = run(failover, kill_leader, tmp_path / "errors")
        assert found.failed == [], found.errors
        assert found.passed == FAILOVER
