"""Tracks the epochs of the fuzzer's group members, which would otherwise always be fenced."""

from typing import Any

from ottla.v1 import groups_pb2 as pb
from tests.fuzz.grpc_listener.values import EPOCH


class Members:
    """Has the last epoch of each member of each group."""

    def __init__(self) -> None:
        self._epochs: dict[tuple[str, str], int] = {}

    def answered(self, request: Any, answer: Any) -> None:
        """Remember the member epoch of a heartbeat response. A rejected member gets epoch 0, so it rejoins."""
        if isinstance(answer, pb.ConsumerGroupHeartbeatResponse):
            self._epochs[request.group_id, request.member_id] = max(answer.member_epoch, 0)

    def put_into(self, request: Any) -> None:
        """Replace the placeholder EPOCH in a request with the member's last epoch."""
        fields = request.DESCRIPTOR.fields_by_name
        if "member_epoch" in fields and request.member_epoch == EPOCH:
            request.member_epoch = self._epochs.get((request.group_id, request.member_id), 0)
            if not request.member_epoch and "owned" in fields:
                del request.owned[:]
