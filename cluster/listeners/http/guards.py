"""Puts guards in front of the pages and calls of the HTTP listener. Those without a row in the table of required rights
are not served.
"""

from collections.abc import Awaitable, Mapping
from typing import Any

from google.protobuf.message import Message

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.listeners.grpc.guards.call_guard import CallGuard
from ottla.cluster.listeners.http.connect import UnaryCall
from ottla.cluster.listeners.http.router import HttpPage, HttpRequest, HttpResponse, refusal
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import REQUIRED
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.quota_buckets import ClientQuotas


def guarded_pages(pages: Mapping[str, HttpPage], authorizer: Authorizer) -> dict[str, HttpPage]:
    """Return the pages behind their guards, by path. Raises KeyError for a page without a row."""
    return {
        path: _GuardedPage(path, page, authorizer) if REQUIRED[path].rights else page for path, page in pages.items()
    }


def guarded_calls(calls: Mapping[str, UnaryCall], authorizer: Authorizer, quotas: ClientQuotas) -> dict[str, UnaryCall]:
    """Return the calls behind the same guards as over gRPC, by path. Raises KeyError for a call without a row."""
    return {
        path: _guarded_call(call, CallGuard(path.rpartition("/")[2], authorizer, quotas))
        for path, call in calls.items()
    }


def _guarded_call(call: UnaryCall, guard: CallGuard) -> UnaryCall:
    def method(caller: Caller, request: Any, time_left_s: float | None) -> Awaitable[Message]:
        return guard.answer_guarded(caller, request, lambda allowed: call.method(caller, allowed, time_left_s))

    return call._replace(method=method)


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
