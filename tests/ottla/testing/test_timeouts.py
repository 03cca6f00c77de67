"""The timeouts of `ottla.testing` are durations."""

from datetime import timedelta
from unittest.mock import Mock

import pytest

from ottla.common.durations import DurationError
from ottla.test_cluster.cluster import Cluster
from ottla.test_cluster.waiting import TimedOutError
from ottla.testing import OttlaContainer
from tests.support.timeouts import LIMIT_S


def test_the_timeouts_of_a_cluster_are_durations(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["one"], timeout=timedelta(seconds=LIMIT_S))
    assert len(ottla_cluster.read(topic, 1, timeout=f"{LIMIT_S}s")) == 1
    with pytest.raises(TimedOutError, match=r"within 0\.01 s"):
        ottla_cluster.wait_until(lambda: False, timeout="10ms")


def test_the_timeout_of_a_container_is_a_duration() -> None:
    # A real container would need Docker.
    with pytest.raises(DurationError, match=r"start\(timeout\)='soon' is not a duration"):
        OttlaContainer.start(Mock(), "soon")
