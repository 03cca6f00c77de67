"""Serves the console's pages and static files. They contain no data of the cluster, and need no login."""

import re
from collections.abc import Iterable

from ottla.cluster.console.site.browser_policy import DATA_HEADERS, page_headers
from ottla.cluster.console.site.paths import API, OPENAPI, STATIC
from ottla.cluster.console.site.static_files import HTML, StaticFiles
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse, refusal

STARTING = "The node is starting and checking its logs."
_STARTING_PAGE = (
    '<!doctype html><html lang="en"><meta name="color-scheme" content="light dark"><link rel="icon" href="data:,">'
    f"<title>Ottla</title><main><h1>Ottla</h1><p>{STARTING} This page reloads itself.</p></main></html>"
).encode()
_PREFIX = re.compile(r"(/[A-Za-z0-9_~%-][A-Za-z0-9_.~%-]{0,99}){1,10}")


class ConsolePages:
    """Answers every page's URL with `index.html`, whose script draws the page."""

    def __init__(self) -> None:
        self._files = StaticFiles()

    async def answer_page(self, request: HttpRequest, node_urls: Iterable[str] | None) -> HttpResponse:
        """Return a page or a file.

        Args:
            node_urls: None while the node starts.
        """
        if request.path.startswith(API) and request.path != OPENAPI:
            return refusal(503, STARTING)
        if request.method not in ("GET", "HEAD"):
            return refusal(405, f"{request.method} is not allowed here: use GET or HEAD")
        if request.path.startswith((STATIC, OPENAPI)):
            name = "openapi.json" if request.path == OPENAPI else request.path.removeprefix(STATIC)
            response = await self._files.file_response(name, request.headers)
            return response._replace(headers=[*response.headers, *DATA_HEADERS])
        if node_urls is None:
            return HttpResponse(503, HTML, [_STARTING_PAGE], [("Refresh", "1"), *page_headers([])])
        response = await self._files.page_response(_root_url(request))
        return response._replace(headers=[*response.headers, *page_headers(node_urls)])


def _root_url(request: HttpRequest) -> str:
    """Return the URL of the first page, under whatever prefix a proxy has removed from the request's path.

    A relative URL needs no configuration. It is wrong if the browser's URL is the prefix without a final slash, or if
    the proxy has decoded a slash in a name, so the proxy's own statement comes first.
    """
    prefix = request.headers.get("x-forwarded-prefix", "").removesuffix("/")
    return f"{prefix}/" if _PREFIX.fullmatch(prefix) else "../" * (request.path.count("/") - 1) or "./"
