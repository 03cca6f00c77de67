"""Shows restore points, the state of the backup, and the progress of a restore."""

import asyncio
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from ottla.cli import reports, waits
from ottla.cli.terminal import as_line, echo
from ottla.client.admin import Admin
from ottla.client.errors import NoBrokerError
from ottla.common.wording import counted, human_size
from ottla.v1 import admin_pb2 as pb

POLL_S = 0.5
REMINDER_S = 30.0


def exact_time(time_ms: int) -> str:
    """Format the time of a restore point. Without its milliseconds, --at would select the previous one."""
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%dT%H:%M:%S}.{time_ms % 1000:03}Z"


def point_state(point: pb.RestorePoint) -> str:
    """Return the worst that is known about a restore point."""
    return "damaged" if point.damaged else "partial" if point.incomplete_partitions else "complete"


def point_text(point: pb.RestorePoint) -> str:
    """Describe a restore point within a sentence."""
    kind = f"{point_state(point)} restore point".removeprefix("complete ")
    return (
        f"{kind} {exact_time(point.time_ms)} ({counted(point.topics, 'topic')}, "
        f"{counted(point.partitions, 'partition')}, {human_size(point.size_bytes)})"
    )


def point_json(point: pb.RestorePoint) -> dict[str, Any]:
    """Return a restore point for --json."""
    return {"time": exact_time(point.time_ms)} | {
        name: getattr(point, name) for name in point.DESCRIPTOR.fields_by_name
    }


def status_json(status: pb.DescribeBackupResponse) -> dict[str, Any]:
    """Return the state of the backup for --json."""
    fields = {name: getattr(status, name) for name in status.DESCRIPTOR.fields_by_name}
    losses = [loss_json(loss) for loss in status.losses]
    lists = {name: list(fields[name]) for name in ("sources", "problems", "store_only_topics")}
    return fields | lists | {"losses": losses}


def loss_json(loss: pb.RemoteLoss) -> dict[str, Any]:
    """Return a loss for --json."""
    fields = {name: getattr(loss, name) for name in loss.DESCRIPTOR.fields_by_name}
    return fields if loss.HasField("first_offset") else fields | {"first_offset": None, "last_offset": None}


def print_topics(points: Sequence[pb.RestorePoint]) -> None:
    """Show the topics that had one name."""
    rows = [
        (point.topic_id, exact_time(point.time_ms), human_size(point.size_bytes), point_state(point))
        for point in points
    ]
    reports.print_table(["TOPIC ID", "LAST RESTORE POINT", "SIZE", "STATE"], rows, "cut")


def dependence_text(status: pb.DescribeBackupResponse) -> str:
    """Say whether the source of a restore is still needed."""
    if not status.depends_on_source:
        return "The cluster no longer depends on the source."
    source = ", ".join(status.sources) or "the source"
    remedy = "" if status.enabled else " To copy tiered topics, set remote.storage.url."
    return f"The cluster still needs {source}: {human_size(status.source_bytes)} are left to copy.{remedy}"


async def follow_restore(admin: Admin, *, json: bool) -> pb.DescribeBackupResponse:
    """Wait until all partitions serve, and then until the cluster's own store, if any, has a complete backup."""
    watch = _RestoreWatch(admin)
    status = await watch.next_status(0)
    with waits.progress_bar("downloading (continues after Ctrl-C)", status.download_bytes) as advance:
        while status.downloading_partitions:
            left, status = status.download_bytes, await watch.next_status(POLL_S)
            advance(left - status.download_bytes)
    echo("The cluster serves all restored partitions.", err=json)
    with waits.progress_bar("copying (continues after Ctrl-C)", status.source_bytes) as advance:
        while status.enabled and (status.depends_on_source or not status.restore_point_ms):
            left, status = status.source_bytes, await watch.next_status(POLL_S)
            advance(left - status.source_bytes)
    return status


class _RestoreWatch:
    """Polls the state, and prints the nodes' problems. These name ever new objects, so it limits them by time."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self._quiet_until_s = 0.0

    async def next_status(self, pause_s: float) -> pb.DescribeBackupResponse:
        while True:
            await asyncio.sleep(pause_s)
            try:
                status = await self._admin.backup_status()
                # A node that is behind would report that nothing is left to do.
                if not status.stale:
                    self._print_problems(*status.problems)
                    return status
                self._print_problems("the controller does not respond")
            except NoBrokerError as error:
                self._print_problems(str(error))
            pause_s = POLL_S

    def _print_problems(self, *problems: str) -> None:
        now_s = asyncio.get_running_loop().time()
        if problems and now_s >= self._quiet_until_s:
            self._quiet_until_s = now_s + REMINDER_S
            for problem in problems:
                # Unlike `echo`, this passes through the progress bar, which prints it above itself.
                sys.stderr.write(f"ottla: still waiting: {as_line(problem)}\n")
