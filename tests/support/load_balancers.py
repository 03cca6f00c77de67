"""The documented configurations of load balancers."""

import re

from ottla.local.cluster import LocalCluster
from tests.support.examples import example


def shown(proxy: str, cluster: LocalCluster, port: int) -> str:
    """Return the page's configuration with this test's ports."""
    text = example(f"grpc/balancer/{proxy}")
    for number, each in enumerate(cluster.nodes, start=1):
        text = text.replace(f"127.0.0.1:1909{number}", each.grpc)
        text = text.replace(f"port 1939{number}", f"port {each.http.rpartition(':')[2]}")
    return re.sub(r":?\b9091\b", f"127.0.0.1:{port}", text)
