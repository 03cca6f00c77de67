"""The name by which a peer certificate identifies a node: `node-<id>.<cluster>.ottla.internal`.

It is a DNS name, because gRPC's Python client can only check a server's certificate against a host name. The name is
never resolved. The operator chooses the cluster's part: the cluster id does not exist yet when certificates are issued.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from ottla.common.node_ids import NODES_PER_HOST_MAX, host_node_ids

CLUSTER_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_NAME = re.compile(rf"node-(0|[1-9][0-9]{{0,9}})\.({CLUSTER_NAME.pattern})\.ottla\.internal")


class PeerName(NamedTuple):
    """Identifies a node in its peer certificate."""

    cluster: str
    node_id: int

    def __str__(self) -> str:
        """Return the subject alternative name."""
        return f"node-{self.node_id}.{self.cluster}.ottla.internal"


def peer_names_in(names: Iterable[str]) -> list[PeerName]:
    """Return the nodes that a certificate's alternative names identify; none unless all belong to one host."""
    peers = sorted(PeerName(match[2], int(match[1])) for name in names if (match := _NAME.fullmatch(name)))
    if not peers:
        return []
    cluster, first_id = peers[0]
    of_host = {PeerName(cluster, node_id) for node_id in host_node_ids(first_id, NODES_PER_HOST_MAX)}
    return peers if of_host.issuperset(peers) else []
