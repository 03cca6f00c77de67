"""The parts of the console that record a node's events and apply the lab's faults. They also answer other nodes."""

from ottla.cluster.console.events.event_exchange import EventExchange
from ottla.cluster.console.events.event_recorder import EventRecorder, EventSources
from ottla.cluster.console.events.quorum_states import QuorumStates
from ottla.cluster.console.lab.lab_network import LabNetwork
from ottla.cluster.console.lab.own_faults import LabProcess, OwnFaults
from ottla.cluster.node.broker import Broker
from ottla.cluster.security.audit.audit_log import AuditLog


class NodeEvents:
    """Attaches the parts to a broker before it runs."""

    def __init__(self, broker: Broker, process: LabProcess | None, audit: AuditLog | None) -> None:
        """process: None if the node is part of another program. audit: None without security settings."""
        sources = EventSources(
            broker.clock,
            broker.driver,
            broker.links,
            broker.controller,
            broker.metadata,
            broker.follower,
            broker.replicas,
            broker.produce,
        )
        network = broker.environment.network
        links = network.links if isinstance(network, LabNetwork) else None
        self.exchange = EventExchange(EventRecorder(sources), broker.rpc, broker.metadata)
        self.quorum_states = QuorumStates(broker.driver, broker.rpc, broker.clock)
        self.faults = OwnFaults(broker.rpc, broker.driver, broker.clock, links, process)
        self.audit = audit
