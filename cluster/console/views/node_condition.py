"""Decides what all pages say about the condition of a node. Pure.

Without a controller nobody is fenced, so the metadata still shows dead nodes as serving and leading.
"""

from typing import Literal

from ottla.cluster.console.views.cluster_state import SurveyedCluster

NodeCondition = Literal["serving", "stopping", "fenced", "unreachable"]


def node_condition(state: SurveyedCluster, node_id: int) -> NodeCondition:
    """Return the condition of a registered node. A node that only does not answer the console is still serving."""
    broker, report = state.image.brokers[node_id], state.nodes.get(node_id)
    if report is None and (broker.fenced or not state.has_controller):
        return "unreachable"
    if broker.fenced or (report is not None and not report.status.lease_left_ms):
        return "fenced"
    return "stopping" if broker.in_controlled_shutdown else "serving"


def node_conditions(state: SurveyedCluster) -> dict[int, NodeCondition]:
    """Return the condition of each registered node, by id."""
    return {node_id: node_condition(state, node_id) for node_id in sorted(state.image.brokers)}


def if_current(state: SurveyedCluster, node_id: int, count: int) -> int | None:
    """Return a node's number of led or in-sync partitions, or None if the metadata has missed the node's failure."""
    is_down = node_condition(state, node_id) in ("fenced", "unreachable")
    return None if is_down and not state.image.brokers[node_id].fenced else count
