"""Compresses responses with gzip. Long ones are compressed in a thread, because zlib releases the interpreter."""

import zlib
from collections.abc import Mapping

from ottla.common.cpu_threads import run_in_cpu_thread

GZIP_HEADER = ("Content-Encoding", "gzip")
GZIP_FORMAT = 16 + zlib.MAX_WBITS
FASTEST = 1
MAX_BYTES_PER_STEP = 32 << 10


def accepts_gzip(headers: Mapping[str, str]) -> bool:
    """Return whether the headers of a request allow a compressed response."""
    return "gzip" in headers.get("accept-encoding", "").replace(" ", "").split(",")


class GzipBody:
    """Compresses one response, a part at a time.

    No part refers to an earlier one. The size of a part with a client's text thus says nothing about a secret in
    another part.
    """

    def __init__(self) -> None:
        self._compressor = zlib.compressobj(FASTEST, wbits=GZIP_FORMAT)

    async def compress_part(self, part: bytes, *, is_last: bool = False) -> bytes:
        """Return bytes from which the client can read the whole part."""
        mode = zlib.Z_FINISH if is_last else zlib.Z_FULL_FLUSH
        if len(part) <= MAX_BYTES_PER_STEP:
            return self._compress(part, mode)
        return await run_in_cpu_thread(self._compress, part, mode)

    def _compress(self, part: bytes, mode: int) -> bytes:
        return self._compressor.compress(part) + self._compressor.flush(mode)
