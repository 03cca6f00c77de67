"""Old forms of what handlers store with their committed offsets."""

import re

_WITHOUT_OFFSET = re.compile(r"ottla1:([A-Za-z0-9+/=]*(?:;.*)?)")


def with_repeated_offset(offset: int, metadata: str) -> str:
    """Convert a handler's commit from level 2, whose metadata did not repeat the offset.

    Otherwise it would count as a reset, after which finished records run again and waiting retries are dropped.
    """
    return f"ottla1:{offset}:{match[1]}" if (match := _WITHOUT_OFFSET.fullmatch(metadata)) else metadata
