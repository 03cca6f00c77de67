"""Decides which web pages may call a node from a browser: CORS, https://fetch.spec.whatwg.org/#http-cors-protocol.

Before a browser sends JSON to another origin than the page's own, it asks for permission with OPTIONS. Without
permission it does not send the call.
"""

from collections.abc import Iterable, Mapping

REQUEST_HEADERS = (
    "Authorization, Content-Type, Content-Encoding, Connect-Protocol-Version, Connect-Timeout-Ms, X-User-Agent"
)
"""The headers that Connect's clients send. No response header needs to be exposed to web pages."""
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

    def _allows(self, request_headers: Mapping[str, str]) -> bool:
        return request_headers.get("origin", "") in self._origins
