"""PauseGroup, ResumeGroup, LimitGroup, PlanPurge and PurgeGroup, for the gRPC and HTTP listeners."""

from ottla.cluster.groups.controls import ControlView, purge_mark
from ottla.cluster.listeners.grpc.handlers.groups.queues import figures_message
from ottla.cluster.messaging.control.control_client import ControlClient
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService, max_wait_s
from ottla.common.clock import Clock
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.group_config import IN_PROGRESS_KEY, RATE_KEY
from ottla.kraft.metadata.group_controls import pause_of
from ottla.kraft.metadata.records import ConfigResource, GroupPause, ResourceType
from ottla.kraft.metadata.replies import ConfigsAltered
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange
from ottla.retries.core.queue_figures import QueueFigures
from ottla.v1 import groups_pb2 as pb

NO_LIMIT = -1


class GrpcGroupControls:
    """Converts the calls that control a group. Each gets the seconds until its deadline, if it has one."""

    def __init__(self, controls: ControlClient, admin: AdminService, clock: Clock) -> None:
        self._controls = controls
        self._admin = admin
        self._clock = clock

    async def pause(self, caller: Caller, request: pb.PauseGroupRequest, left_s: float | None) -> pb.PauseGroupResponse:
        """Pause a group."""
        pause = await self._controls.pause(caller, request.group_id, request.duration_ms, max_wait_s(left_s))
        return pb.PauseGroupResponse(pause=pause_message(pause))

    async def resume(
        self, caller: Caller, request: pb.ResumeGroupRequest, left_s: float | None
    ) -> pb.ResumeGroupResponse:
        """End a group's pause."""
        ended = await self._controls.resume(caller, request.group_id, max_wait_s(left_s))
        return pb.ResumeGroupResponse(ended=pause_message(ended))

    async def limit(self, caller: Caller, request: pb.LimitGroupRequest, left_s: float | None) -> pb.LimitGroupResponse:
        """Change a group's limits, which are settings."""
        limits = {}
        if request.HasField("max_deliveries_per_second"):
            limits[RATE_KEY] = request.max_deliveries_per_second
        if request.HasField("max_in_progress"):
            limits[IN_PROGRESS_KEY] = request.max_in_progress
        if not limits:
            raise InvalidRequestError("there is nothing to change: set max_deliveries_per_second or max_in_progress")
        change = ConfigChange(
            resource=ConfigResource(ResourceType.GROUP, request.group_id),
            set={key: str(limit) for key, limit in limits.items() if limit != NO_LIMIT},
            unset=tuple(key for key, limit in limits.items() if limit == NO_LIMIT),
        )
        reply = await self._admin.change(caller, AlterConfigs(changes=(change,)), left_s)
        assert isinstance(reply, ConfigsAltered), reply
        if (refusal := reply.changes[0].refusal) is not None:
            raise refusal.to_error()
        return pb.LimitGroupResponse()

    async def plan_purge(
        self, caller: Caller, request: pb.PlanPurgeRequest, left_s: float | None
    ) -> pb.PlanPurgeResponse:
        """Count the jobs that a purge would finish."""
        plan, jobs = await self._controls.plan_purge(caller, request.group_id, request.topic, max_wait_s(left_s))
        counts = QueueFigures(jobs.ready, jobs.in_progress, jobs.retries)
        return pb.PlanPurgeResponse(figures=figures_message(counts), plan=plan.encode())

    async def purge(self, caller: Caller, request: pb.PurgeGroupRequest, left_s: float | None) -> pb.PurgeGroupResponse:
        """Finish the jobs of a plan."""
        await self._controls.purge(caller, request.group_id, request.plan, max_wait_s(left_s))
        return pb.PurgeGroupResponse()

    def add_to_heartbeat(self, group: str, response: pb.ConsumerGroupHeartbeatResponse) -> None:
        """Tell a member of the group's pause, and of the purges in its partitions."""
        image = self._admin.image
        if group not in image.group_controls:
            return
        response.paused = pause_of(image, group, self._clock.wall_ms()) is not None
        for assigned in response.assignment:
            for number in assigned.partitions:
                mark = purge_mark(image, group, assigned.topic, number)
                if mark.topic_id == assigned.topic_id:
                    response.purged.add(
                        topic_id=mark.topic_id, partition=number, end=mark.end, retry_log_end=mark.retry_log_end
                    )


def pause_message(pause: GroupPause | None) -> pb.GroupPause | None:
    """Convert a pause to ottla.v1."""
    if pause is None:
        return None
    return pb.GroupPause(principal=pause.principal, since_ms=pause.since_ms, until_ms=pause.until_ms)


def controls_message(view: ControlView) -> pb.GroupControls:
    """Convert a group's controls to ottla.v1."""
    return pb.GroupControls(
        pause=pause_message(view.pause),
        max_deliveries_per_second=view.limits.per_second,
        max_in_progress=view.limits.in_progress,
        ignoring_members=view.ignoring,
    )
