"""What every object store does. Each check gets an empty store."""

import asyncio
import time

import pytest

from ottla.object_store.store import MissingObjectError, ObjectStore, ObjectStoreError


async def sizes(store: ObjectStore, folder: str) -> dict[str, int]:
    return {entry.key: entry.size async for page in store.list_objects(folder) for entry in page}


async def ranges_end_with_the_object(store: ObjectStore) -> None:
    for data in (b"0123456789", b""):
        await store.put("a/b", data)
        for start, size in [(0, 10), (2, 3), (8, 5), (10, 1), (99, 1), (3, 0), (0, 1 << 40)]:
            assert await store.get("a/b", start, size) == data[start : start + size]


async def missing_objects_are_named(store: ObjectStore) -> None:
    await store.put("a/b", b"1")
    for key in ("a", "a/c", "a/b/c", "x/y"):
        with pytest.raises(MissingObjectError, match=f"{store.url}/{key} "):
            await store.get(key, 0, 1)


async def listings_have_only_their_folder(store: ObjectStore) -> None:
    for key in ("a/1", "a/b/ä %#", "ab/3"):
        await store.put(key, b"12")
    assert await sizes(store, "a") == {"a/1": 2, "a/b/ä %#": 2}
    assert await sizes(store, "x") == await sizes(store, "a/1") == {}
    [[entry]] = [page async for page in store.list_objects("ab")]
    assert entry.modified_ms == pytest.approx(time.time() * 1000, abs=3_600_000)


async def deletions_can_be_repeated_during_writes(store: ObjectStore) -> None:
    async def write_and_delete(key: str) -> None:
        for _ in range(10):
            await store.put(key, b"1")
            await store.delete(key)
            await store.delete(key)

    await asyncio.gather(*(write_and_delete(f"a/b/{number}") for number in range(3)))
    assert await sizes(store, "a") == {}


async def keys_stay_below_the_url(store: ObjectStore) -> None:
    for key in ("../x", "a/../../x", "/x", "a//b", "", "a\0"):
        for request in (store.put(key, b"1"), store.get(key, 0, 1), store.delete(key), sizes(store, key)):
            with pytest.raises(ObjectStoreError, match="is not a key"):
                await request


CHECKS = (
    ranges_end_with_the_object,
    missing_objects_are_named,
    listings_have_only_their_folder,
    deletions_can_be_repeated_during_writes,
    keys_stay_below_the_url,
)
