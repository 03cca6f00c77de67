"""What the raise must know about an old cluster, but only its logs say. Pure.

No node has all logs. So each one adds what it finds to its introduction, along with what it has heard from the others.
"""

from collections.abc import Iterable

import msgspec


class Findings(msgspec.Struct):
    """What some nodes have found."""

    nodes: set[int] = set()
    groups: set[str] = set()
    """The groups whose names the names of their topics do not tell."""
    local_starts: dict[str, int] = {}
    """At level 3, where each log begins on the disks, by `topic-partition`."""

    def encode(self) -> bytes:
        """Return the form in which other packages pass it on."""
        return msgspec.msgpack.encode(self)


def merged(encoded: Iterable[bytes]) -> Findings:
    """Return the sum of findings. A node that had no old directory has b""."""
    total = Findings()
    for part in (msgspec.msgpack.decode(data, type=Findings) for data in encoded if data):
        total.nodes |= part.nodes
        total.groups |= part.groups
        for log, start in part.local_starts.items():
            total.local_starts[log] = max(start, total.local_starts.get(log, 0))
    return total
