"""The controller's work grows at most linearly with the number of partitions. Counts function calls, not time."""

import sys
from types import FrameType
from typing import Any
from uuid import UUID

from ottla.kraft.metadata import replies
from ottla.kraft.metadata.requests import CreateTopics, FenceBroker, NewTopic
from tests.kraft.metadata.lab import Lab


def calls_to_fence(partitions: int) -> int:
    lab = Lab(3)
    lab.controller._rng.seed(UUID(int=1).int)
    topics = (NewTopic(name="t", partitions=partitions, replication_factor=3),)
    lab.call(CreateTopics(topics=topics), replies.TopicsCreated)
    count = 0

    def counting(frame: FrameType, event: str, arg: Any) -> None:
        nonlocal count
        count += event == "call"

    request = FenceBroker(node_id=1, broker_epoch=lab.epoch(1))
    sys.setprofile(counting)
    try:
        result = lab.controller.handle(lab.image, request, next_offset=99)
    finally:
        sys.setprofile(None)
    assert len(result.records) == partitions + 1
    return count


def test_the_cost_of_fencing_is_linear_in_the_number_of_partitions() -> None:
    small, large = calls_to_fence(100), calls_to_fence(500)
    assert large < 5.5 * small
    assert large / 500 < 80
