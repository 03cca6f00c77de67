"""Runs the JSON-over-HTTP programs of docs/guides/grpc.md verbatim while a node and a worker die, and then securely."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.compat.messaging.balancer import balanced
from tests.compat.messaging.programs import Programs, in_csharp, in_php
from tests.compat.messaging.secure_publishers import check_secure_publisher
from tests.compat.messaging.test_grpc_page import publishing, received, working
from tests.compat.messaging.test_load_balancers import until
from tests.compat.messaging.test_publish_over_http import ottla, three_nodes

pytestmark = pytest.mark.level("nightly")


@pytest.mark.parametrize(
    "built",
    [pytest.param(in_csharp, marks=pytest.mark.needs("dotnet")), pytest.param(in_php, marks=pytest.mark.needs("php"))],
)
def test_the_programs_over_http_go_on_when_nodes_and_workers_die(
    built: Callable[[Path], Programs], tmp_path: Path
) -> None:
    programs, output = built(tmp_path / "programs"), tmp_path / "lines"
    create = ("topics", "create", "orders", "--partitions", "3", "--replication-factor", "3")
    with three_nodes(tmp_path / "cluster") as cluster:
        ottla(cluster, *create)
        with balanced([each.http for each in cluster.nodes]) as address:
            arguments = [address, "orders"]
            with working(programs, arguments, output) as (first, _):
                with publishing(programs, arguments):
                    until(output, 10)
                    cluster.kill(1)
                until(output, 100)
                first.process.kill()
                with publishing(programs, arguments):
                    pass
                until(output, 200)
    by_key: dict[str, list[int]] = {}
    for _, _, key, value in dict.fromkeys(received(output)):
        by_key.setdefault(key, []).append(int(value))
    assert by_key == {f"customer-{key}": [*range(key, 100, 10)] * 2 for key in range(10)}
    check_secure_publisher(programs, "HTTP")
