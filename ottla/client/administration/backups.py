"""Requests about backups and restores."""

from collections.abc import Callable

from ottla.client.administration.calls import AdminCalls
from ottla.client.errors import raise_error
from ottla.v1 import admin_pb2 as pb

STORE_TIMEOUT_S = 300.0


async def backup_status(calls: AdminCalls) -> pb.DescribeBackupResponse:
    return await calls.ask(lambda stub: stub.DescribeBackup, pb.DescribeBackupRequest())


async def restore_points(
    calls: AdminCalls, url: str, cluster_id: str, at_ms: int | None, topic: str
) -> pb.ListRestorePointsResponse:
    request = pb.ListRestorePointsRequest(url=url, cluster_id=cluster_id, at_ms=at_ms, topic=topic)
    return await calls.ask(lambda stub: stub.ListRestorePoints, request, STORE_TIMEOUT_S)


async def create_restore_point(calls: AdminCalls, timeout_s: float) -> pb.RestorePoint:
    reply = await calls.ask(lambda stub: stub.CreateRestorePoint, pb.CreateRestorePointRequest(), timeout_s)
    raise_error(reply)
    return reply.restore_point


async def verify_restore_point(calls: AdminCalls, key: str, url: str, on_progress: Callable[[int], None]) -> list[str]:
    request, problems = pb.VerifyRestorePointRequest(url=url, key=key), list[str]()
    while True:
        part = await calls.ask(lambda stub: stub.VerifyRestorePoint, request, STORE_TIMEOUT_S)
        problems += part.problems
        on_progress(part.size_bytes)
        if not part.HasField("position"):
            return list(dict.fromkeys(problems))
        request.position.CopyFrom(part.position)


async def restore(calls: AdminCalls, request: pb.RestoreRequest) -> pb.RestoreResponse:
    return await calls.ask(lambda stub: stub.Restore, request, STORE_TIMEOUT_S)


async def accept_remote_loss(calls: AdminCalls, loss: pb.RemoteLoss) -> None:
    await calls.ask(lambda stub: stub.AcceptRemoteLoss, pb.AcceptRemoteLossRequest(loss=loss))
