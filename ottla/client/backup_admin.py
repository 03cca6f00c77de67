"""Administration of backups and restores."""

from collections.abc import Callable

from ottla.client.admin_base import AdminBase, raise_error
from ottla.v1 import admin_pb2 as pb

STORE_TIMEOUT_S = 300.0


class BackupAdmin(AdminBase):
    """Methods of `Admin` for backups and restores."""

    async def backup_status(self) -> pb.DescribeBackupResponse:
        """Return the last restore point, what is left of a restore, and what fails."""
        return await self._ask(lambda stub, timeout: stub.DescribeBackup(pb.DescribeBackupRequest(), timeout=timeout))

    async def restore_points(
        self, url: str = "", *, cluster_id: str = "", at_ms: int | None = None, topic: str = ""
    ) -> pb.ListRestorePointsResponse:
        """List restore points, oldest first.

        Args:
            url: The URL of the object store; by default the cluster's own.
            cluster_id: List only those of this cluster.
            at_ms: Leave out those after this time, in milliseconds since the epoch.
            topic: List only the newest one of each topic that had this name.
        """
        request = pb.ListRestorePointsRequest(url=url, cluster_id=cluster_id, at_ms=at_ms, topic=topic)
        return await self._ask(lambda stub, timeout: stub.ListRestorePoints(request, timeout=timeout), STORE_TIMEOUT_S)

    async def create_restore_point(self, timeout_s: float = 60.0) -> pb.RestorePoint:
        """Write a restore point with everything that is committed now.

        Args:
            timeout_s: How long to wait for it.
        """
        request = pb.CreateRestorePointRequest()
        reply = await self._ask(lambda stub, timeout: stub.CreateRestorePoint(request, timeout=timeout), timeout_s)
        raise_error(reply)
        return reply.restore_point

    async def verify_restore_point(
        self, key: str, url: str = "", *, on_progress: Callable[[int], None] = lambda _: None
    ) -> list[str]:
        """Read a restore point back from its store.

        Args:
            key: The restore point's key, as `restore_points` lists it.
            url: The URL of the object store; by default the cluster's own.
            on_progress: Is called with the size of each verified part, in bytes.

        Returns:
            Its missing and damaged objects.
        """
        request, problems = pb.VerifyRestorePointRequest(url=url, key=key), list[str]()
        while True:
            part = await self._ask(lambda stub, limit: stub.VerifyRestorePoint(request, timeout=limit), STORE_TIMEOUT_S)
            problems += part.problems
            on_progress(part.size_bytes)
            if not part.HasField("position"):
                return list(dict.fromkeys(problems))
            request.position.CopyFrom(part.position)

    async def restore(
        self,
        url: str = "",
        *,
        cluster_id: str = "",
        at_ms: int | None = None,
        topic: str = "",
        new_name: str = "",
        validate_only: bool = False,
        topic_id: str = "",
        partial: bool | None = None,
        keep_in_store: bool = False,
    ) -> pb.RestoreResponse:
        """Fill an empty cluster, or restore one topic. This returns when the topics exist; see `backup_status`.

        Args:
            url: The URL of the object store; by default the cluster's own.
            cluster_id: The source cluster. It is needed if several use the store.
            at_ms: Use the newest restore point up to this time, in milliseconds since the epoch.
            topic: The topic to restore; by default everything.
            new_name: Another name for the restored topic.
            validate_only: Only check the request, and change nothing.
            topic_id: It is needed if several topics had that name.
            partial: It is needed if the newest restore point is partial. True selects it, False the newest complete
                one.
            keep_in_store: Let topics serve without a download. The object store then has the only copy of their
                restored records.
        """
        request = pb.RestoreRequest(
            url=url,
            cluster_id=cluster_id,
            at_ms=at_ms,
            topic=topic,
            new_name=new_name,
            validate_only=validate_only,
            topic_id=topic_id,
            partial=partial,
            keep_in_store=keep_in_store,
        )
        return await self._ask(lambda stub, timeout: stub.Restore(request, timeout=timeout), STORE_TIMEOUT_S)

    async def accept_remote_loss(self, loss: pb.RemoteLoss) -> None:
        """Give up records that the object store has lost, so that readers skip their offsets.

        Args:
            loss: One of the losses that `backup_status` lists.
        """
        request = pb.AcceptRemoteLossRequest(loss=loss)
        await self._ask(lambda stub, timeout: stub.AcceptRemoteLoss(request, timeout=timeout))
