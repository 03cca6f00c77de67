"""Requests about backups and restores."""

from collections.abc import Callable

from ottla.client.administration.calls import STORE_TIMEOUT_S, AdminCalls
from ottla.v1 import admin_pb2 as pb


async def verify_restore_point(calls: AdminCalls, key: str, url: str, on_progress: Callable[[int], None]) -> list[str]:
    request, problems = pb.VerifyRestorePointRequest(url=url, key=key), list[str]()
    while True:
        part = await calls.ask(lambda stub: stub.VerifyRestorePoint, request, STORE_TIMEOUT_S)
        problems += part.problems
        on_progress(part.size_bytes)
        if not part.HasField("position"):
            return list(dict.fromkeys(problems))
        request.position.CopyFrom(part.position)
