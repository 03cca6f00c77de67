"""Answers the routes that show the lag of groups."""

from msgspec import Struct

from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.group_responses import GroupHistory, GroupLagDetail, GroupList
from ottla.cluster.console.views.histories import RangeSeconds
from ottla.cluster.console.views.state_sources import StateSources
from ottla.cluster.groups.errors import GroupIdNotFoundError
from ottla.cluster.security.caller import Caller


class GroupLagRequest(Struct, frozen=True):
    """Names a group."""

    group: str


class GroupHistoryRequest(Struct, frozen=True):
    """Names a group and the time to look back."""

    group: str
    range_s: RangeSeconds = 0


class GroupViews:
    """Shows the groups that the caller may describe."""

    def __init__(self, sources: StateSources) -> None:
        self._sources = sources

    @route("GET", "/groups")
    async def list_groups(self, caller: Caller, _request: NoParameters) -> GroupList:
        """List the groups with their lag and its trend."""
        state = await self._sources.survey.current_state()
        groups = await self._sources.groups.groups_of(state, self._sources.rights_of(caller))
        return GroupList([group.summary for group in groups.values()], state.missing_nodes, state.has_all_groups)

    @route("GET", "/groups/{group}/lag")
    async def show_group_lag(self, caller: Caller, request: GroupLagRequest) -> GroupLagDetail:
        """Show the lag of a group in each partition."""
        return (await self._find_group(caller, request.group))[1]

    @route("GET", "/groups/{group}/history")
    async def show_group_history(self, caller: Caller, request: GroupHistoryRequest) -> GroupHistory:
        """Show the lag of a group over the last hour."""
        state, group = await self._find_group(caller, request.group)
        return await self._sources.histories.lag_history(state, [group.summary], request.range_s)

    async def _find_group(self, caller: Caller, name: str) -> tuple[SurveyedCluster, GroupLagDetail]:
        rights = self._sources.rights_of(caller)
        rights.require_group(name)
        state = await self._sources.survey.current_state()
        group = (await self._sources.groups.groups_of(state, rights)).get(name)
        if group is None:
            advice = "check its name" if state.has_all_groups else "its coordinator may be unavailable, so try again"
            raise GroupIdNotFoundError(f"no node reports the group {name!r}: {advice}")
        return state, group
