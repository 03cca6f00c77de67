"""The replication settings that a new cluster gets if its first node does not set them."""

from collections.abc import Mapping

REPLICAS = 3


def replication_defaults(voters: int, static: Mapping[str, str]) -> dict[str, str]:
    """Return the broker keys with which topics survive the loss of a node; none with fewer than three voters.

    The keys in `static`, which the operator has set, are left out.
    """
    if voters < REPLICAS:
        return {}
    defaults = {"default.replication.factor": str(REPLICAS)}
    # With two replicas, a minimum of two would refuse writes during every restart.
    if int(static.get("default.replication.factor", REPLICAS)) >= REPLICAS:
        defaults["min.insync.replicas"] = "2"
    return {key: value for key, value in defaults.items() if key not in static}
