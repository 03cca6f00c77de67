"""Decides which connections use the HTTP proxy of the environment (`https_proxy` and its relatives).

A company's proxy usually cannot reach the nodes, and Docker puts it into every container. So connections to nodes
ignore it, unless a client asks for it. Connections to other services use it.
"""

import ipaddress

NO_GRPC_PROXY = ("grpc.enable_http_proxy", 0)
"""The option for every gRPC channel to a node. Without it, gRPC uses the proxy even for loopback."""


def is_loopback(address: str) -> bool:
    """Return whether host:port names this machine. For a proxy, it would name the proxy's machine."""
    host = address.rpartition(":")[0].strip("[]")
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
