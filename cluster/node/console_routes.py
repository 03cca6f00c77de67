"""Assembles the console's API. A node imports this module, in a thread, at the console's first request."""

from collections.abc import Mapping
from typing import NamedTuple

from ottla.cluster.console.events.event_routes import EventRoutes
from ottla.cluster.console.events.quorum_routes import QuorumRoutes
from ottla.cluster.console.history.node_observer import NodeObserver
from ottla.cluster.console.lab.lab_routes import LabParts, LabRoutes
from ottla.cluster.console.routes import ApiRoutes
from ottla.cluster.console.site.api import ConsoleApi
from ottla.cluster.console.site.open_access import AnonymousAccess
from ottla.cluster.console.site.operations import OperationRunner
from ottla.cluster.console.site.rights import RightsRoutes
from ottla.cluster.console.site.shared_sessions import SharedSessions
from ottla.cluster.console.site.visitor import SiteParts
from ottla.cluster.console.views.broker_views import BrokerViews
from ottla.cluster.console.views.client_views import ClientViews
from ottla.cluster.console.views.group_views import GroupViews
from ottla.cluster.console.views.overview_views import OverviewViews
from ottla.cluster.console.views.state_sources import StateSources
from ottla.cluster.console.views.topic_views import TopicViews
from ottla.cluster.console.worker_process import ConsoleWorker
from ottla.cluster.listeners.http.open_calls import OpenCalls
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.node_events import NodeEvents
from ottla.cluster.settings.endpoints import listeners


class ConsoleParts(NamedTuple):
    """The parts of a node from which the API is assembled."""

    broker: Broker
    security: Mapping[str, ListenerSecurity]
    """The security of each listener, by its name."""
    sessions: SharedSessions | None
    observer: NodeObserver
    events: NodeEvents
    worker: ConsoleWorker

    def assemble_api(self, calls: OpenCalls) -> ConsoleApi:
        """Return the API, whose requests `calls` ends when the node stops."""
        broker = self.broker
        anonymous = AnonymousAccess(listeners(broker.config), self.security)
        site = SiteParts(broker.config, broker.metadata, broker.clock, anonymous, self.sessions)
        return ConsoleApi(site, self.security, OperationRunner([ApiRoutes(self._route_owners())], self.worker), calls)

    def _route_owners(self) -> list[object]:
        """Return the objects whose `@route` methods the node answers itself."""
        broker, events, authorizer = self.broker, self.events, self.broker.authorizer
        state = StateSources(self.observer, broker.survey, authorizer)
        lab = LabParts(
            faults=events.faults,
            exchange=events.exchange,
            metadata=broker.metadata,
            survey=state.survey,
            clock=broker.clock,
            authorizer=authorizer,
            audit=events.audit,
            worker=self.worker,
        )
        return [
            RightsRoutes(authorizer, is_read_only=broker.config.console_read_only),
            *(views(state) for views in (OverviewViews, TopicViews, GroupViews, BrokerViews, ClientViews)),
            EventRoutes(
                events.exchange, broker.metadata, authorizer, broker.clock, broker.config.broker_session_timeout_ms
            ),
            QuorumRoutes(events.quorum_states, events.exchange, broker.driver, broker.metadata, authorizer),
            LabRoutes(lab),
        ]
