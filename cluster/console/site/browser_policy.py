"""Tells browsers what the console's pages may do, and refuses the requests of other sites' pages."""

from collections.abc import Iterable, Mapping

from ottla.cluster.console.site.errors import ConsoleDeniedError
from ottla.cluster.listeners.http.origins import is_same_origin

_DENY_ALL = "default-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
_OWN_ORIGIN = ("Cross-Origin-Resource-Policy", "same-origin")
DATA_HEADERS = (("Content-Security-Policy", _DENY_ALL), _OWN_ORIGIN)
"""The headers of all responses other than pages. A browser that is led to one of them runs nothing."""


def page_headers(node_urls: Iterable[str]) -> list[tuple[str, str]]:
    """Return the headers of a page.

    Args:
        node_urls: The origins that it may probe when its node has failed.
    """
    # A policy cannot name an IPv6 address.
    connect = " ".join(["'self'", *(url for url in node_urls if "[" not in url)])
    policy = f"{_DENY_ALL}; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src {connect}"
    # A handover needs the origin as the referrer. Paths contain the names of topics and groups.
    return [("Content-Security-Policy", policy), ("Referrer-Policy", "strict-origin"), _OWN_ORIGIN]


def refuse_other_sites(headers: Mapping[str, str]) -> None:
    """Raise ConsoleDeniedError if a page of another origin has sent the request."""
    if not is_same_origin(headers):
        raise ConsoleDeniedError(
            "a page of another origin has sent this request: only the console's own pages and programs may use its API"
        )
