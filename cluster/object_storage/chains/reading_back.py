"""Reads objects back from their store, and compares them with their checksums."""

import asyncio
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore, ChunkPlace, result_or_error
from ottla.cluster.object_storage.chains.object_format import Chunk
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import Loss, RemoteLog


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
            results = await chains.read_chunks(window, with_manifests=with_manifests)
            if with_manifests:
                await _check_other_manifests(chains, window, results)
            for place, result in zip(window, results, strict=True):
                if isinstance(result, LOST):
                    add_loss(losses, place.loss(result))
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


async def _check_other_manifests(
    chains: ChainStore, window: list[ChunkPlace], results: list[Chunk | OttlaError]
) -> None:
    """Replace the results of chunks whose manifest is damaged. Only an object's first chunk is read with it."""
    intact_name = ""
    for index, (chain, entry, _) in enumerate(window):
        if isinstance(results[index], OttlaError):
            continue
        if entry.position and entry.name != intact_name:
            manifest = await result_or_error(chains.manifest(chain, entry.name))
            if isinstance(manifest, OttlaError):
                results[index] = manifest
                continue
        intact_name = entry.name


def add_loss(losses: list[Loss], loss: Loss) -> None:
    """Append a loss, or extend the last one if it is adjacent."""
    if losses and losses[-1].end_offset >= loss.start_offset:
        losses[-1] = replace(losses[-1], end_offset=loss.end_offset)
    else:
        losses.append(loss)
