"""Serves the files in `cluster/console/static`. They are the same for everybody and need no login."""

import hashlib
import re
import zlib
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from ottla.cluster.console.site.compression import GZIP_FORMAT, GZIP_HEADER, accepts_gzip
from ottla.cluster.listeners.http.router import JSON, HttpResponse, refusal
from ottla.common.cpu_threads import run_in_cpu_thread

FOLDER = Path(__file__).parent.parent / "static"
HTML = "text/html; charset=utf-8"
_SCRIPT = "text/javascript; charset=utf-8"
CONTENT_TYPES = {
    ".html": HTML,
    ".js": _SCRIPT,
    ".mjs": _SCRIPT,
    ".css": "text/css; charset=utf-8",
    ".json": JSON,
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
}
_NAME = re.compile(r"([A-Za-z0-9_][A-Za-z0-9_.-]{0,99}/){0,5}[A-Za-z0-9_][A-Za-z0-9_.-]{0,99}")
"""No part of a name begins with a dot, and nothing is percent-decoded, so a name cannot leave the folder."""


class _StaticFile(NamedTuple):
    modified_ns: int
    etag: str
    plain: bytes
    compressed: bytes


class StaticFiles:
    """Keeps the files that were requested in memory. It reads a file again when it has changed."""

    def __init__(self) -> None:
        self._files: dict[str, _StaticFile] = {}
        """By lower-case name: some file systems ignore the case, so that one file has many names."""

    async def file_response(self, name: str, headers: Mapping[str, str]) -> HttpResponse:
        """Return a file, 304 if the client has it, or 404.

        Args:
            headers: Those of the request.
        """
        content_type = CONTENT_TYPES.get(Path(name).suffix)
        file = await run_in_cpu_thread(self._load, name) if content_type and _NAME.fullmatch(name) else None
        if content_type is None or file is None:
            return refusal(404, "the console has no such file")
        caching = [("ETag", file.etag), ("Cache-Control", "no-cache"), ("Vary", "Accept-Encoding")]
        if file.etag in headers.get("if-none-match", ""):
            return HttpResponse(304, content_type, [], caching)
        if accepts_gzip(headers):
            return HttpResponse(200, content_type, [file.compressed], [*caching, GZIP_HEADER])
        return HttpResponse(200, content_type, [file.plain], caching)

    async def page_response(self, root: str) -> HttpResponse:
        """Return `index.html`.

        Args:
            root: The URL of the console's first page, relative to the requested one.
        """
        page = await run_in_cpu_thread(self._load, "index.html")
        assert page is not None, "index.html is part of the package"
        body = page.plain.replace(b'"/static/', f'"{root}static/'.encode())
        return HttpResponse(200, HTML, [body], [("Cache-Control", "no-store")])

    def _load(self, name: str) -> _StaticFile | None:
        path = FOLDER / name
        if not path.is_file():
            return None
        modified_ns = path.stat().st_mtime_ns
        file = self._files.get(name.lower())
        if file is None or file.modified_ns != modified_ns:
            plain = path.read_bytes()
            etag = f'W/"{hashlib.blake2b(plain, digest_size=12).hexdigest()}"'
            file = _StaticFile(modified_ns, etag, plain, zlib.compress(plain, wbits=GZIP_FORMAT))
            self._files[name.lower()] = file
        return file
