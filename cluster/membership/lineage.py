"""The cluster that a node presents to its peers: the cluster id, and how often the cluster was recovered."""

from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.raft.membership import Membership


class LeftBehindError(OttlaError):
    """The cluster was recovered without this node and its metadata log (`ottla quorum recover`)."""

    code = ErrorCode.INCONSISTENT_CLUSTER_ID


def lineage(cluster_id: str, membership: Membership) -> str:
    """Return what two nodes must have in common to connect.

    It is empty, which matches any, while a node does not know its cluster.
    """
    if not membership.members or not cluster_id:
        return ""
    return f"{cluster_id}/{membership.recoveries}" if membership.recoveries else cluster_id
