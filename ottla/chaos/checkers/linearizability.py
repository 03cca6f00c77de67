"""Decides whether the operations on a register are linearizable.

The algorithm is the one that Porcupine uses: the depth-first search of Wing and Gong (1993), with Lowe's cache of
visited states ("Testing for linearizability", 2017), for each key separately (Horn and Kroening, 2015).
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.history import History, RegisterOp

STATES_MAX = 2_000_000
"""The problem is NP-complete. This many states take some seconds and some hundred megabytes."""
PROOF_OPERATIONS = 4

_State = tuple[int, tuple[int, ...], int | None]
"""The index after the highest linearized operation, the lower indexes that are not linearized, and the value."""


class SearchLimitError(Exception):
    """The history has too many concurrent operations to decide."""


def check_registers(history: History) -> Iterator[Anomaly]:
    """Find keys whose operations are not linearizable. Raises SearchLimitError."""
    by_key: dict[str, list[RegisterOp]] = defaultdict(list)
    for operation in history.of_type(RegisterOp):
        by_key[operation.key].append(operation)
    for key, operations in by_key.items():
        stuck = first_nonlinearizable(operations)
        if stuck is not None:
            before = [operation for operation in operations if operation.time < stuck.time and operation.status == "ok"]
            text = f"no order of the operations on {key} explains the {stuck.function} of {stuck.value}"
            yield Anomaly("nonlinearizable", stuck.time, text, (*before[-PROOF_OPERATIONS:], stuck))


def first_nonlinearizable(operations: Sequence[RegisterOp]) -> RegisterOp | None:
    """Return the first operation that no order explains, or None if there is none. Raises SearchLimitError."""
    calls = sorted(_relevant(operations), key=lambda operation: operation.start)
    # An operation with an unknown result may take effect at any later time, or never.
    ends = [math.inf if call.status == "info" else call.time for call in calls]
    pending: list[_State] = [(0, (), None)]
    visited = set(pending)
    furthest = -math.inf
    while pending:
        after, skipped, value = pending.pop()
        # The next operation must have started before any of the remaining ones has ended.
        deadline, limit = min((ends[index] for index in skipped), default=math.inf), after
        while limit < len(calls) and calls[limit].start <= deadline:
            deadline = min(deadline, ends[limit])
            limit += 1
        if deadline == math.inf:
            return None
        furthest = max(furthest, deadline)
        for index in sorted((*skipped, *range(after, limit)), key=ends.__getitem__, reverse=True):
            call = calls[index]
            if call.function == "write" or value == (call.value if call.function == "read" else call.expected):
                rest = tuple(other_index for other_index in (*skipped, *range(after, index)) if other_index != index)
                state = max(after, index + 1), rest, call.value
                if state not in visited:
                    visited.add(state)
                    pending.append(state)
        if len(visited) > STATES_MAX:
            raise SearchLimitError(f"the linearizability of {calls[0].key} is undecided after {STATES_MAX:,} states")
    return calls[ends.index(furthest)]


def _relevant(operations: Sequence[RegisterOp]) -> Iterator[RegisterOp]:
    """Leave out operations without an effect, and uncertain writes of a value that no other operation depends on."""
    needed = {operation.value if operation.function == "read" else operation.expected for operation in operations}
    for operation in operations:
        if operation.status == "ok" or (
            operation.status == "info" and operation.function != "read" and operation.value in needed
        ):
            yield operation
