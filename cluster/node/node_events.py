"""The parts of the console that record a node's events and apply the lab's faults. They also answer other nodes."""

from ottla.cluster.console.events.event_exchange import EventExchange
from ottla.cluster.console.events.event_recorder import EventRecorder
from ottla.cluster.console.events.quorum_states import QuorumStates
from ottla.cluster.console.lab.lab_network import LabNetwork
from ottla.cluster.console.lab.own_faults import LabProcess, OwnFaults
from ottla.cluster.node.broker import Broker
from ottla.cluster.security.audit.audit_log import AuditLog


class NodeEvents:
    """Attaches the parts to a broker before it runs."""

    def __init__(self, broker: Broker, process: LabProcess | None, audit: AuditLog | None) -> None:
        """Attach the parts. A node within another program has no `process`, and one without security no `audit`."""
        network = broker.environment.network
        links = network.links if isinstance(network, LabNetwork) else None
        self.exchange = EventExchange(EventRecorder(broker), broker.rpc, broker.metadata)
        self.quorum_states = QuorumStates(broker.driver, broker.rpc, broker.clock)
        self.faults = OwnFaults(broker.rpc, broker.driver, broker.clock, links, process)
        self.audit = audit
