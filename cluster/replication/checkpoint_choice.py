"""Chooses the logs that get a checkpoint, so that a start after a crash has little to read. Pure.

The limit holds for the whole node, so the time of a start does not grow with the number of busy logs. A log's
*recovery cost* is the work of reading what it has appended since its last checkpoint, as a number of small batches.
"""

import heapq
from collections.abc import Mapping

RECOVERY_COST_MAX = 60_000
"""That is about a second of work, or 240 MB of large batches."""
CHECKPOINTS_PER_ROUND_MAX = 30
"""Each needs two or three syncs. With thousands of busy logs, a longer start is better than slower writes."""
CHECKPOINTS_AT_ONCE = 4
"""For a deletion in many partitions. Their syncs share the threads with those that producers wait for."""


def logs_to_checkpoint[T](recovery_costs: Mapping[T, int], limit: int) -> list[T]:
    """Return the fewest logs whose checkpoints bring the sum of the recovery costs down to `limit`."""
    excess, chosen = sum(recovery_costs.values()) - limit, list[T]()
    for log in heapq.nlargest(CHECKPOINTS_PER_ROUND_MAX, recovery_costs, key=recovery_costs.__getitem__):
        if excess <= 0:
            break
        chosen.append(log)
        excess -= recovery_costs[log]
    return chosen
