"""Freed memory goes back to the operating system."""

import subprocess
import sys

import pytest

LONG_BLOCKS = """
import ctypes
from ottla.cluster.event_loop.heap import OWN_PAGES_BYTES, return_long_blocks

class Facts(ctypes.Structure):
    _fields_ = [(name, ctypes.c_size_t) for name in "arena ordblks smblks hblks hblkhd more".split()] + [
        (str(number), ctypes.c_size_t) for number in range(4)]

libc = ctypes.CDLL(None)
if not return_long_blocks() or not hasattr(libc, "mallinfo2"):
    raise SystemExit("skip")
libc.mallinfo2.restype = Facts
def own_pages():
    return libc.mallinfo2().hblkhd
# glibc learns from a long block that is freed to keep those that are shorter, unless it is told otherwise.
bytes(8 << 20)
before = own_pages()
blocks = [bytes(OWN_PAGES_BYTES) for _ in range(100)]
assert own_pages() >= before + 100 * OWN_PAGES_BYTES
del blocks
assert own_pages() == before
batches = [bytes(1 << 20) for _ in range(10)]
assert own_pages() == before, "each batch causes page faults"
"""
SHORT_BLOCKS = """
import asyncio, resource
from ottla.cluster.event_loop.heap import return_free_pages, return_long_blocks

if not return_long_blocks():
    raise SystemExit("skip")
def resident_mb():
    return int(open("/proc/self/statm").read().split()[1]) * resource.getpagesize() >> 20
async def main():
    kept = [b"x" * (16_000 + number) for number in range(4000)][99::100]
    before = resident_mb()
    trimming = asyncio.create_task(return_free_pages())
    await asyncio.sleep(0)
    assert resident_mb() < before - 50
asyncio.run(main())
"""
IN_A_THREAD = """
import threading
def receive():
    message = [b"x" * (16_000 + number) for number in range(1500)]
async def main():
    before = resident_mb()
    thread = threading.Thread(target=receive)
    thread.start()
    thread.join()
    trimming = asyncio.create_task(return_free_pages())
    await asyncio.sleep(0)
    assert resident_mb() < before + 5
asyncio.run(main())
"""


def test_large_allocations_get_their_own_pages() -> None:
    run_in_own_process(LONG_BLOCKS)


@pytest.mark.level("nightly")
def test_free_pages_between_used_blocks_are_returned() -> None:
    run_in_own_process(SHORT_BLOCKS)


@pytest.mark.level("nightly")
def test_memory_that_another_thread_has_freed_is_returned() -> None:
    run_in_own_process(SHORT_BLOCKS + IN_A_THREAD)


def run_in_own_process(program: str) -> None:
    """The settings of malloc apply to a whole process."""
    command = (sys.executable, "-c", program)
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    if done.stderr.strip() == "skip":
        pytest.skip("another C library than glibc 2.33 or newer")
    assert done.returncode == 0, done.stderr
