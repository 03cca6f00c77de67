"""Faults that destroy stored data while a node is down. Each affects one node of a healthy cluster."""

import random
import re
from collections import defaultdict
from collections.abc import Sequence
from fnmatch import fnmatch
from typing import Literal

from ottla.chaos.faults.injection import FaultKind, Injection
from ottla.common.wording import counted
from ottla.storage.batch_scan import SECTOR_BYTES

REPAIR_S = 15.0
"""How long a node may try to repair its files before it gets an empty data directory."""
NOT_REPAIRED = "the node needed an empty directory"

Damage = Literal["flip", "zero", "truncate", "delete"]


class LoseData(FaultKind):
    """Restarts a node with an empty data directory."""

    needs_own_cluster = is_exclusive = True

    async def apply_fault(self, injection: Injection) -> str:
        (node,) = injection.nodes
        injection.owned.damaged.add(node)
        try:
            return await self._destroy(injection, node)
        finally:
            injection.owned.damaged.discard(node)

    async def _destroy(self, injection: Injection, node: int) -> str:
        await injection.perform("kill")
        files = len(injection.owned.file_sizes(node))
        await injection.owned.erase_data(node)
        await injection.hold()
        await injection.perform("start")
        await injection.observer.wait_until_healthy(injection.recovery_s)
        return f"{counted(files, 'file was', 'files were')} deleted" if files else ""


class FileDamage(LoseData):
    """Damages one file. A node that does not recover gets an empty directory, as an operator would do."""

    def __init__(self, damage: Damage) -> None:
        self._damage = damage

    async def _destroy(self, injection: Injection, node: int) -> str:
        target, rng = injection.owned, injection.rng
        await injection.perform(rng.choice(("kill", "stop")))
        matching = [path for path, size in target.file_sizes(node).items() if size and fnmatch(path, injection.files)]
        if not matching:
            await injection.perform("start")
            return ""
        path = _choose_file(matching, rng)
        before = await target.read_data_file(node, path)
        # Zeros at the end of a file could not be zeroed.
        size = max(1, len(before.rstrip(b"\0")))
        position = rng.choice((0, rng.randrange(size), size - 1))
        after = damaged(before, self._damage, position)
        await target.replace_data_file(node, path, after)
        await injection.hold()
        await injection.perform("start")
        outcome = "the node rejoined"
        if await injection.observer.wait_until_healthy(REPAIR_S):
            await super()._destroy(injection, node)
            outcome = NOT_REPAIRED
        elif injection.overlap and self._damage in ("flip", "zero") and path.endswith(".log"):
            # The node may find the damage during any later fault, when an empty directory would not be safe.
            await super()._destroy(injection, node)
            outcome += ", and then got an empty directory"
        what = "was deleted" if after is None else f"was changed at byte {position} of {len(before)}"
        return f"{path} {what}; {outcome}" if after != before else ""


def _choose_file(paths: Sequence[str], rng: random.Random) -> str:
    """Choose a type of file first, so that rare types are damaged as often as frequent ones."""
    by_type = defaultdict(list)
    for path in paths:
        by_type[re.sub(r"\d+", "", path)].append(path)
    return rng.choice(by_type[rng.choice(sorted(by_type))])


def damaged(content: bytes, damage: Damage, position: int) -> bytes | None:
    """Return the content of a file after the damage, None if it is deleted."""
    head, tail = content[:position], content[position:]
    match damage:
        case "flip":
            return head + bytes([tail[0] ^ 1]) + tail[1:]
        case "zero":
            return head + bytes(min(SECTOR_BYTES, len(tail))) + tail[SECTOR_BYTES:]
        case "truncate":
            return head
        case "delete":
            return None
