"""Member ids that identify the node which hosts the member for a client."""

import re
from typing import NamedTuple

_FORM = re.compile(r"node-(\d{1,10})-(\d{1,19})-.{1,64}")
PULL_PREFIX = "pull-"
"""Begins the number of the member that serves Pull."""


class HostNode(NamedTuple):
    """A node, with the epoch of its registration."""

    node_id: int
    broker_epoch: int

    def member_id(self, number: str) -> str:
        """Return a member id, given a number that is unique on this node."""
        return f"node-{self.node_id}-{self.broker_epoch}-{number}"


def host_of(member_id: str) -> HostNode | None:
    """Return the node that hosts a member, or None for a member that is a client itself."""
    if not member_id.startswith("node-"):
        return None
    match = _FORM.fullmatch(member_id)
    return None if match is None else HostNode(int(match[1]), int(match[2]))


def serves_pull(member_id: str) -> bool:
    """Return whether a member is the one that a coordinator runs for Pull."""
    return host_of(member_id) is not None and member_id.split("-", 3)[3].startswith(PULL_PREFIX)
