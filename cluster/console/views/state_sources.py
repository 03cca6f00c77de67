"""The sources that all views of the cluster's state share."""

from ottla.cluster.console.history.node_observer import NodeObserver
from ottla.cluster.console.views.caller_rights import CallerRights
from ottla.cluster.console.views.histories import ClusterHistories
from ottla.cluster.console.views.partition_census import PartitionCensus
from ottla.cluster.console.views.state_survey import WAIT_S, StateSurvey
from ottla.cluster.console.views.visible_groups import VisibleGroups
from ottla.cluster.metrics.cluster_facts import ClusterCollector
from ottla.cluster.metrics.record_timestamps import NextRecordTimestamps
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.caller import Caller


class StateSources:
    """Holds the survey of all nodes, and the results that are computed from it."""

    def __init__(self, observer: NodeObserver, metrics: ClusterCollector, authorizer: Authorizer) -> None:
        self.observer = observer
        self.node = observer.node
        self.survey = StateSurvey(observer, NextRecordTimestamps(metrics.reporters, WAIT_S))
        self.histories = ClusterHistories(self.survey)
        self.groups = VisibleGroups()
        self.partitions = PartitionCensus(observer.node)
        self._authorizer = authorizer

    def rights_of(self, caller: Caller) -> CallerRights:
        """Return the rights of a caller."""
        return CallerRights(self._authorizer, caller)
