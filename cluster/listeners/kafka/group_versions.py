"""The versions and key types of group requests. A guard and its handler must read a request in the same way."""

TOPIC_IDS = 10
"""From this version on, OffsetCommit and OffsetFetch identify topics by id."""
MANY_GROUPS = 8
"""From this version on, OffsetFetch has a list of groups."""
GROUP_ERROR_FROM = 2
"""From this version on, the response to OffsetFetch has an error code for the group."""
MANY_KEYS = 4
"""From this version on, FindCoordinator has a list of keys."""
GROUP_KEY, TRANSACTION_KEY = 0, 1
"""The key types of FindCoordinator."""
