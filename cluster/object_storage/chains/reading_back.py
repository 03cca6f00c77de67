"""Reads objects back from their store, and compares them with their checksums."""

import asyncio
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.object_storage.stores import Stores
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import Loss, ObjectChain, RemoteLog


class ReadBack(NamedTuple):
    """The offsets before `end_offset` were read. They have `size_bytes` of intact batches, and these losses."""

    end_offset: int
    size_bytes: int
    losses: list[Loss]


async def read_back(
    chains: ChainStore, log: RemoteLog, offsets: range, *, limit_s: float = inf, with_manifests: bool = True
) -> ReadBack:
    """Read some offsets. `chains` must be new, because a cached manifest could hide damage. Raises OttlaError.

    With `limit_s`, it ends early after that time or at an error, but always makes progress. With `with_manifests`, an
    object whose manifest is damaged counts as lost, even if its records can be read.
    """
    loop, losses, size_bytes, reached = asyncio.get_running_loop(), list[Loss](), 0, offsets.start
    deadline_s = loop.time() + limit_s
    try:
        async for window in chains.windows(log, offsets):
            for place, result in zip(
                window, await chains.read_chunks(window, with_manifests=with_manifests), strict=True
            ):
                if isinstance(result, LOST):
                    _add_loss(losses, place.loss(result))
                elif isinstance(result, OttlaError):
                    raise result
                else:
                    size_bytes += len(result.batches)
                reached = place.offsets.stop
            if loop.time() > deadline_s:
                return ReadBack(reached, size_bytes, losses)
    except OttlaError:
        if limit_s == inf or reached == offsets.start:
            raise
        return ReadBack(reached, size_bytes, losses)
    return ReadBack(offsets.stop, size_bytes, losses)


def _add_loss(losses: list[Loss], loss: Loss) -> None:
    if losses and losses[-1].end_offset >= loss.start_offset:
        losses[-1] = replace(losses[-1], end_offset=loss.end_offset)
    else:
        losses.append(loss)


async def require_intact(stores: Stores, chain: ObjectChain, start_offset: int) -> None:
    """Read a new chain back from an offset on, before it replaces another one. Raises OttlaError."""
    offsets = range(start_offset, chain.end_offset)
    for loss in (await read_back(ChainStore(stores), RemoteLog(chains=(chain,)), offsets)).losses:
        raise BackupError(f"an upload has not arrived intact, and will be repeated: {loss.reason}")
