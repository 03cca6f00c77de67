"""`/api/v1/session`: the caller, the node and its settings; login and logout."""

from importlib.metadata import version
from typing import Annotated

import msgspec

from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.console.site.node_urls import ConsoleNode
from ottla.cluster.console.site.visitor import ConsoleVisitor, SiteParts
from ottla.cluster.security.caller import Caller

SESSION_PATH = "/session"
VERSION = version("ottla")

_Text = Annotated[str, msgspec.Meta(max_length=2048)]


class SessionView(msgspec.Struct, frozen=True):
    """The caller and the node that answers.

    can_log_out: whether the caller has a session cookie. handover: continues that session on a node with another host
    name, once and for about a minute; "" without a session. nodes: all nodes that have the same HTTP listener.
    """

    principal: str
    can_log_out: bool
    node_id: int
    cluster_id: str
    version: str
    read_only: bool
    lab_enabled: bool
    handover: str
    nodes: list[ConsoleNode]


class SessionLogin(msgspec.Struct, frozen=True):
    """Either a user and a password, or a handover and the `document.referrer` of the page that has received it."""

    user: _Text = ""
    password: _Text = ""
    handover: _Text = ""
    referrer: _Text = ""

    def __repr__(self) -> str:
        return "SessionLogin()"


class SessionEnded(msgspec.Struct, frozen=True):
    """The response to a logout."""


class SessionRoutes:
    """The operations on the session of one visitor. They need no right."""

    def __init__(self, parts: SiteParts, visitor: ConsoleVisitor) -> None:
        self._parts = parts
        self._visitor = visitor

    @route("GET", SESSION_PATH)
    async def describe_session(self, _caller: Caller, _request: NoParameters) -> SessionView:
        """Describe the caller, this node and the other nodes."""
        return self._view()

    @route("POST", SESSION_PATH)
    async def log_in(self, _caller: Caller, request: SessionLogin) -> SessionView:
        """Log in and set the session cookie. Programs send an `authorization` header with each request instead."""
        if request.handover:
            await self._visitor.log_in_with_handover(request.handover, request.referrer)
        else:
            await self._visitor.log_in_with_password(request.user, request.password)
        return self._view()

    @route("DELETE", SESSION_PATH)
    async def log_out(self, _caller: Caller, _request: NoParameters) -> SessionEnded:
        """End the session on all nodes."""
        await self._visitor.log_out()
        return SessionEnded()

    def _view(self) -> SessionView:
        config, session = self._parts.config, self._visitor.session
        return SessionView(
            principal=self._visitor.caller.principal,
            can_log_out=session is not None,
            node_id=config.node_id,
            cluster_id=self._parts.metadata.image.cluster_id,
            version=VERSION,
            read_only=config.console_read_only,
            lab_enabled=config.lab_enable,
            handover="" if session is None else session.offer_handover(self._parts.clock.wall_ms()),
            nodes=self._visitor.list_nodes(),
        )
