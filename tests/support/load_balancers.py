"""The documented configurations of load balancers."""

import re

from ottla.local.cluster import LocalCluster
from tests.support.tracked import ROOT

FILES = {"envoy": "envoy.yaml", "haproxy": "ottla.cfg", "nginx": "ottla.conf"}
ENVOY_TLS = """
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context: { alpn_protocols: [h2] }
      load_assignment:"""
TLS_TO_NODES = {
    "nginx": ("grpc://", "grpcs://"),
    "haproxy": ("default-server proto h2", "default-server ssl verify none alpn h2"),
    "envoy": ("\n      load_assignment:", ENVOY_TLS),
}


def shown(proxy: str, cluster: LocalCluster, port: int) -> str:
    """Return a proxy's configuration with this test's ports, and with TLS if the nodes have it."""
    text = (ROOT / "deploy" / proxy / FILES[proxy]).read_text("utf-8").replace("0.0.0.0", "127.0.0.1")
    for number, each in enumerate(cluster.nodes, start=1):
        text = text.replace(f"1909{number}", each.grpc.rpartition(":")[2])
        text = text.replace(f"port 1939{number}", f"port {each.http.rpartition(':')[2]}")
    if cluster.is_secure:
        assert TLS_TO_NODES[proxy][0] in text
        text = text.replace(*TLS_TO_NODES[proxy])
    return re.sub(r":?\b9091\b", str(port) if proxy == "envoy" else f"127.0.0.1:{port}", text)
