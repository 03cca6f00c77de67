"""The ids of the nodes that `ottla server --nodes` runs on one host. Certificates name them, too. Pure."""

NODES_PER_HOST_MAX = 32
_BLOCK = 100


def host_node_ids(first_id: int, count: int) -> list[int]:
    """Return the ids of a host's nodes, such as 2, 202, 203. They do not change when any host gets more nodes."""
    # The block of node 0 would contain the first nodes of the other hosts.
    base = (first_id or _BLOCK) * _BLOCK
    return [first_id, *range(base + 2, base + count + 1)]
