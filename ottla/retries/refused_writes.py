"""Writes that the cluster refuses because of their record, for example because it is too large."""

from collections import defaultdict
from collections.abc import Hashable

from ottla.errors import ErrorCode, OttlaError
from ottla.retries.core.actions import RetryAction

_CODES = {
    *(ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE, ErrorCode.INVALID_RECORD),
    *(ErrorCode.INVALID_TIMESTAMP, ErrorCode.POLICY_VIOLATION),
}


def is_refusal(error: OttlaError) -> bool:
    """Return whether the cluster refuses this record, while it may accept others."""
    return error.code in _CODES


class RefusedWrites:
    """Keeps refused writes and all later ones of their keys, in their order, so that other keys continue."""

    def __init__(self) -> None:
        self._actions: defaultdict[Hashable, list[RetryAction]] = defaultdict(list)

    def __contains__(self, key: Hashable) -> bool:
        return key in self._actions

    def __bool__(self) -> bool:
        return bool(self._actions)

    def add(self, key: Hashable, action: RetryAction) -> None:
        """Keep a write. key: that of its record, or a unique value for a record without one."""
        self._actions[key].append(action)

    def take(self) -> list[RetryAction]:
        """Return all writes, to try them again."""
        found = [action for actions in self._actions.values() for action in actions]
        self._actions.clear()
        return found
