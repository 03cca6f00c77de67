"""Long blocks of memory go back to the operating system when they are freed."""

import subprocess
import sys

import pytest

PROGRAM = """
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
"""


def test_large_allocations_get_their_own_pages() -> None:
    """In a process of its own: the setting holds for all that a process does."""
    command = (sys.executable, "-c", PROGRAM)
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    if done.stderr.strip() == "skip":
        pytest.skip("another C library than glibc 2.33 or newer")
    assert done.returncode == 0, done.stderr
