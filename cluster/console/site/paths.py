"""The paths that belong to the console. This module is always loaded; the others only at the first request."""

API = "/api/"
OPENAPI = "/api/v1/openapi.json"
STATIC = "/static/"
LAB = "/lab"
_PAGES = ("/", "/quorum", "/failovers", "/brokers", "/topics", "/groups", "/retries", "/dead-letters", "/clients")
_PREFIXES = (API, STATIC, "/topics/", "/groups/")


def is_console_path(path: str, *, has_lab: bool) -> bool:
    """Return whether a path names a page, a static file or an operation of the console."""
    return path in _PAGES or path == "/login" or path.startswith(_PREFIXES) or (has_lab and path == LAB)
