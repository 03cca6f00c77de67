"""The coordinators' settings follow the metadata."""

from ottla.cluster.groups.settings import ConsumerTimes
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.kraft.metadata.group_config import HEARTBEAT, SESSION
from ottla.kraft.metadata.records import CLUSTER, ConfigResource, ResourceType
from tests.kraft.metadata.lab import Lab

GROUP = ConfigResource(ResourceType.GROUP, "g")


def test_group_timeouts_apply_at_once_and_within_the_limits() -> None:
    lab = Lab(1)
    source = GroupSettingsSource(lab, {})
    assert source.current().consumer_times("g") == ConsumerTimes(45_000, 5_000)
    lab.configure(GROUP, {SESSION: "50000", HEARTBEAT: "6000"})
    assert source.current().consumer_times("g") == ConsumerTimes(50_000, 6_000)
    assert source.current().consumer_times("other") == ConsumerTimes(45_000, 5_000)
    lab.configure(CLUSTER, {"group.consumer.max.session.timeout.ms": "46000"})
    assert source.current().consumer_times("g") == ConsumerTimes(46_000, 6_000)
    lab.configure(GROUP, unset=(SESSION,))
    assert source.current().consumer_times("g") == ConsumerTimes(45_000, 6_000)
