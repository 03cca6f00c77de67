"""Declares the operations of the console's JSON API, and finds the one that answers a request.

An operation is a method with `@route`. Its annotations are its schema:

    @route("GET", "/topics/{topic}")
    async def describe_topic(self, caller: Caller, request: TopicRequest) -> TopicView: ...

The fields of `request` come from the path, and from the query of a GET or else from the JSON body. An operation returns
a struct or a `Download`, or it is an asynchronous generator of structs, which are sent as server-sent events. The node
and its console worker both use this module.
"""

import inspect
import re
from collections.abc import AsyncGenerator, Callable, Iterable
from functools import cache
from typing import Annotated, Any, NamedTuple, cast, get_args, get_origin, get_type_hints
from urllib.parse import parse_qs, unquote

import msgspec

from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.kraft.metadata.errors import InvalidRequestError

PREFIX = "/api/v1"
QUERY_FIELDS_MAX = 64


class ApiRequest(msgspec.Struct, frozen=True):
    """A request of a caller who has been identified. `path` follows PREFIX; it and `query` are percent-encoded."""

    method: str
    path: str
    query: str
    body: bytes
    caller: Caller


def client_of(caller: Caller) -> str:
    """Return the name under which a caller's requests are counted: its user, or without a login its address."""
    return caller.host if caller.principal == ANONYMOUS else caller.principal


class NoParameters(msgspec.Struct, frozen=True):
    """The request of an operation without parameters."""


class Download(NamedTuple):
    """A file that is sent while it is made."""

    file_name: str
    content_type: str
    chunks: AsyncGenerator[bytes]


class ApiRoute(NamedTuple):
    """Describes one operation of the API."""

    method: str
    pattern: str
    name: str
    """The name of the Python method."""
    request: type[msgspec.Struct]
    """The annotation of the method's request."""
    response: Any
    """The annotation of the method's result."""
    description: str
    list_fields: frozenset[str]
    """The fields of the request that a query may repeat."""

    def path_fields(self, method: str, path: str) -> dict[str, str] | None:
        """Return the variable parts of a path, or None if the request is not for this operation."""
        expected, given = self.pattern.split("/"), path.split("/")
        if method != self.method or len(expected) != len(given):
            return None
        pairs = list(zip(expected, given, strict=True))
        if any(part != value for part, value in pairs if not part.startswith("{")):
            return None
        return {part.strip("{}"): _decode_segment(value) for part, value in pairs if part.startswith("{")}

    def decode_request(self, request: ApiRequest, path_fields: dict[str, str]) -> msgspec.Struct:
        """Return the validated parameters. Raises InvalidRequestError."""
        try:
            if request.method == "GET":
                return msgspec.convert(self._query_fields(request.query) | path_fields, self.request, strict=False)
            body = msgspec.json.decode(request.body or b"{}", type=dict[str, Any])
            return msgspec.convert(body | path_fields, self.request, strict=False)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise InvalidRequestError(
                f"invalid request for {self.method} {PREFIX}{self.pattern}: {str(error)[:300]}; "
                f"{PREFIX}/openapi.json describes it"
            ) from None

    def _query_fields(self, query: str) -> dict[str, Any]:
        """Return all values of a repeated parameter for a field that is a list, and the last value for others."""
        parameters = parse_qs(query, max_num_fields=QUERY_FIELDS_MAX)
        return {name: values if name in self.list_fields else values[-1] for name, values in parameters.items()}


def _is_list(annotation: Any) -> bool:
    return get_origin(get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation) is list


def _decode_segment(segment: str) -> str:
    """Decode a variable part of a path. Browsers resolve `.` and `..`, so these names have a leading `~`."""
    return segment[1:] if re.fullmatch(r"~+\.\.?", segment) else unquote(segment)


def route[MethodT: Callable[..., Any]](method: str, pattern: str) -> Callable[[MethodT], MethodT]:
    """Mark a method as an operation of the API.

    Args:
        pattern: The path after PREFIX, with `{field}` for a variable part.
    """

    def mark(function: MethodT) -> MethodT:
        vars(function)["api_route"] = (method, pattern)
        return function

    return mark


@cache
def routes_of(owner: type) -> tuple[ApiRoute, ...]:
    """Return the operations of a class. Its annotations are evaluated only once."""
    return tuple(_route_of(name, function) for name, function in vars(owner).items() if hasattr(function, "api_route"))


def _route_of(name: str, function: Any) -> ApiRoute:
    hints = get_type_hints(function, include_extras=True)
    _self, _caller, request = (hints.get(parameter) for parameter in inspect.signature(function).parameters)
    assert request is not None, f"the request of {name} has no annotation"
    lists = frozenset(field.encode_name for field in msgspec.structs.fields(request) if _is_list(field.type))
    method, pattern = function.api_route
    return ApiRoute(method, pattern, name, request, hints["return"], inspect.getdoc(function) or "", lists)


class ApiCall(NamedTuple):
    """An operation together with one request for it."""

    route: ApiRoute
    owner: object
    request: ApiRequest
    path_fields: dict[str, str]

    async def call_operation(self) -> msgspec.Struct | Download | AsyncGenerator[msgspec.Struct]:
        """Return the operation's result. The caller must close a generator. Raises OttlaError."""
        parameters = self.route.decode_request(self.request, self.path_fields)
        result = getattr(self.owner, self.route.name)(self.request.caller, parameters)
        return result if isinstance(result, AsyncGenerator) else await result


class ApiRoutes:
    """Holds the operations of several objects."""

    def __init__(self, owners: Iterable[object]) -> None:
        self._routes = [(api_route, owner) for owner in owners for api_route in routes_of(cast("type", type(owner)))]

    def find_call(self, request: ApiRequest) -> ApiCall | None:
        """Return the first operation that matches a request, if any."""
        for api_route, owner in self._routes:
            if (fields := api_route.path_fields(request.method, request.path)) is not None:
                return ApiCall(api_route, owner, request, fields)
        return None
