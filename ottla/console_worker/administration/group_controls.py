"""Pauses, resumes and purges groups."""

from typing import Annotated

from msgspec import Meta, Struct

from ottla.client.admin import Admin
from ottla.client.maintenance.scheduled_counts import purged_topics, scheduled_counts
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.administration.requests import ChangeResult, GroupName, NamedGroup, TopicName
from ottla.v1 import groups_pb2


class PauseRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A group to pause. duration_s: None for a pause that lasts until the group is resumed."""

    group: GroupName
    duration_s: Annotated[int, Meta(ge=1, le=366 * 86_400)] | None = None


class PurgePlanRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A group whose jobs are counted. topic: None for all of its topics."""

    group: GroupName
    topic: TopicName | None = None


class PurgePlanView(Struct, frozen=True):
    """The jobs that a purge would finish; None is unknown. plan: what the purge needs.

    scheduled: the scheduled records that it leaves, for each of its topics that the caller may see.
    """

    ready: int | None
    retries: int | None
    in_progress: int | None
    scheduled: dict[str, int] | None
    plan: bytes


class PurgeRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A group with the plan whose counts the user has confirmed."""

    group: GroupName
    plan: bytes


class GroupControlOperations:
    """The operations that control a queue while its workers run."""

    def __init__(self, bootstrap: BootstrapOrConfig) -> None:
        self._bootstrap = bootstrap

    @route("POST", "/groups/{group}/pause")
    async def pause_group(self, _caller: Caller, request: PauseRequest) -> ChangeResult:
        """Hand out no further jobs to the workers of a group."""
        async with Admin(self._bootstrap) as admin:
            await admin.pause_group(request.group, request.duration_s)
        return ChangeResult()

    @route("DELETE", "/groups/{group}/pause")
    async def resume_group(self, _caller: Caller, request: NamedGroup) -> ChangeResult:
        """End the pause of a group."""
        async with Admin(self._bootstrap) as admin:
            return ChangeResult(changed=int(await admin.resume_group(request.group) is not None))

    @route("GET", "/groups/{group}/purge-plan")
    async def plan_purge(self, _caller: Caller, request: PurgePlanRequest) -> PurgePlanView:
        """Count the jobs that a purge would finish."""
        async with Admin(self._bootstrap) as admin:
            planned = await admin.plan_purge(request.group, request.topic)
            topics = await purged_topics(admin, request.group, request.topic)
            counts = await scheduled_counts(admin, topics)
        figures = planned.figures
        return PurgePlanView(
            ready=figures.ready if figures.HasField("ready") else None,
            retries=figures.retries if figures.HasField("retries") else None,
            in_progress=figures.in_progress if figures.HasField("in_progress") else None,
            scheduled=None if counts.by_topic is None else {topic: counts.records(topic) or 0 for topic in topics},
            plan=planned.plan,
        )

    @route("POST", "/groups/{group}/purge")
    async def purge_group(self, _caller: Caller, request: PurgeRequest) -> ChangeResult:
        """Finish the waiting jobs and retries of a plan without running them."""
        async with Admin(self._bootstrap) as admin:
            await admin.purge_group(request.group, groups_pb2.PlanPurgeResponse(plan=request.plan))
        return ChangeResult()
