"""Assembles the console's API. A node imports this module, in a thread, at the console's first request."""

from typing import TYPE_CHECKING

from ottla.cluster.console.events.event_routes import EventRoutes
from ottla.cluster.console.events.quorum_routes import QuorumRoutes
from ottla.cluster.console.lab.lab_routes import LabParts, LabRoutes
from ottla.cluster.console.routes import ApiRoutes
from ottla.cluster.console.site.api import ConsoleApi
from ottla.cluster.console.site.open_access import AnonymousAccess
from ottla.cluster.console.site.operations import ApiDispatcher
from ottla.cluster.console.site.rights import RightsRoutes
from ottla.cluster.console.site.visitor import SiteParts
from ottla.cluster.console.views.broker_views import BrokerViews
from ottla.cluster.console.views.client_views import ClientViews
from ottla.cluster.console.views.group_views import GroupViews
from ottla.cluster.console.views.overview_views import OverviewViews
from ottla.cluster.console.views.state_sources import StateSources
from ottla.cluster.console.views.topic_views import TopicViews
from ottla.cluster.console.worker_process import ConsoleWorker
from ottla.cluster.node.broker import Broker
from ottla.cluster.settings.endpoints import listeners

if TYPE_CHECKING:
    from ottla.cluster.node.node_console import NodeConsole


def assemble_api(broker: Broker, console: "NodeConsole", worker: ConsoleWorker) -> ConsoleApi:
    """Return the API of a node."""
    anonymous = AnonymousAccess(listeners(broker.config), console.security)
    parts = SiteParts(broker.config, broker.metadata, broker.clock, anonymous, console.sessions)
    operations = ApiDispatcher(
        [ApiRoutes([*route_owners(broker, console), *_event_routes(broker, console, worker)])], worker
    )
    return ConsoleApi(parts, console.security, operations, console.calls)


def _event_routes(broker: Broker, console: "NodeConsole", worker: ConsoleWorker) -> list[object]:
    events, authorizer = console.events, broker.authorizer
    assert events is not None
    exchange = events.exchange
    return [
        EventRoutes(exchange, authorizer),
        QuorumRoutes(events.quorum_states, exchange, broker.driver, broker.metadata, authorizer),
        LabRoutes(LabParts(events.faults, exchange, broker.metadata, broker.clock, authorizer, events.audit, worker)),
    ]


def route_owners(broker: Broker, console: "NodeConsole") -> list[object]:
    """Return the objects whose `@route` methods the node answers itself."""
    assert console.observer is not None, "the console is enabled"
    state = StateSources(console.observer, broker.survey, broker.authorizer)
    return [
        RightsRoutes(broker.authorizer, is_read_only=broker.config.console_read_only),
        *(views(state) for views in (OverviewViews, TopicViews, GroupViews, BrokerViews, ClientViews)),
    ]
