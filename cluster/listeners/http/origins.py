"""Decides which web pages may call a node from a browser: CORS, https://fetch.spec.whatwg.org/#http-cors-protocol.

Before a browser sends JSON to another origin than the page's own, it asks for permission with OPTIONS. Without
permission it does not send the call. It sends a GET without asking, so Read checks the origin itself.
"""

from collections.abc import Iterable, Mapping

REQUEST_HEADERS = (
    "Authorization, Content-Type, Content-Encoding, Connect-Protocol-Version, Connect-Timeout-Ms, X-User-Agent, "
    "Last-Event-ID"
)
"""The headers that Connect's clients and readers send. No response header needs to be exposed to web pages."""
PERMISSION_S = 600
"""How long a browser may cache a permission, and thus how long a revoked one may stay valid."""


class AllowedOrigins:
    """Adds the CORS headers that allow web pages to call this node."""

    def __init__(self, origins: Iterable[str]) -> None:
        """An origin looks like `https://shop.example`, with a port unless it is the scheme's default."""
        self._origins = frozenset(origin.lower() for origin in origins)

    def headers(self, request_headers: Mapping[str, str]) -> list[tuple[str, str]]:
        """Return the CORS headers that every response to such a request gets."""
        if not self._origins:
            return []
        # Caches must not return the response for one page to another.
        vary = ("Vary", "Origin")
        if not self._allows(request_headers):
            return [vary]
        return [vary, ("Access-Control-Allow-Origin", request_headers["origin"])]

    def preflight_headers(self, method: str, request_headers: Mapping[str, str]) -> list[tuple[str, str]]:
        """Return the permission for a preflight request; nothing for other requests or foreign origins."""
        is_preflight = method == "OPTIONS" and "access-control-request-method" in request_headers
        if not (is_preflight and self._allows(request_headers)):
            return []
        return [
            ("Access-Control-Allow-Methods", "GET, POST"),
            ("Access-Control-Allow-Headers", REQUEST_HEADERS),
            ("Access-Control-Max-Age", str(PERMISSION_S)),
        ]

    def permits_get(self, request_headers: Mapping[str, str]) -> bool:
        """Whether a request without a preflight comes from a program, or from a page that may call this node."""
        return self._allows(request_headers) or is_same_origin(request_headers)

    def _allows(self, request_headers: Mapping[str, str]) -> bool:
        return request_headers.get("origin", "") in self._origins


def is_same_origin(headers: Mapping[str, str]) -> bool:
    """Return False if the headers show that a page of another origin has sent the request.

    Browsers send `Sec-Fetch-Site` only to HTTPS and loopback addresses. Elsewhere they send `Origin`, except with a
    GET whose response the page cannot read. Programs send neither header.
    """
    site, origin = headers.get("sec-fetch-site"), headers.get("origin")
    if site is not None:
        return site in ("same-origin", "none")
    return origin is None or origin.partition("://")[2] == headers.get("host")
