"""Puts guards in front of the HTTP listener's pages. One without a row in the table of rights is not served."""

from collections.abc import Mapping

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.listeners.http.router import HttpPage, HttpRequest, HttpResponse, refusal
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import REQUIRED


def guarded_pages(pages: Mapping[str, HttpPage], authorizer: Authorizer) -> dict[str, HttpPage]:
    """Return the pages behind their guards, by path. Raises KeyError for a page without a row."""
    return {
        path: _GuardedPage(path, page, authorizer) if REQUIRED[path].rights else page for path, page in pages.items()
    }


class _GuardedPage:
    def __init__(self, path: str, page: HttpPage, authorizer: Authorizer) -> None:
        self._path = path
        self._page = page
        self._authorizer = authorizer

    async def get(self, request: HttpRequest, /) -> HttpResponse:
        assert request.caller is not None, "the router identifies the caller"
        try:
            self._authorizer.authorize(request.caller, self._path, *THE_CLUSTER)
        except AuthorizationError as error:
            return refusal(403, str(error))
        except NotCaughtUpError as error:
            return refusal(503, str(error))
        return await self._page.get(request)
