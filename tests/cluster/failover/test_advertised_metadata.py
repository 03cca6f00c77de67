"""The metadata that a possibly isolated broker advertises."""

from uuid import UUID

from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration, TopicImage


def led_by(leader: int) -> PartitionRegistration:
    return PartitionRegistration(replicas=(1, 2), isr=(1, 2), leader=leader, leader_epoch=3)


class Lease:
    holds = True


class Controller:
    def __init__(self, *topics: TopicImage) -> None:
        self.image = MetadataImage(
            topics_by_id={each.topic_id: each for each in topics}, topics_by_name={each.name: each for each in topics}
        )


def test_a_broker_without_a_lease_is_not_advertised() -> None:
    """The broker reports no leader for the partitions that it led, and leaves the others unchanged."""
    mixed = TopicImage("mixed", UUID(int=1), {0: led_by(1), 1: led_by(2)})
    others = TopicImage("others", UUID(int=2), {0: led_by(2)})
    lease, controller = Lease(), Controller(mixed, others)
    told = AdvertisedMetadata(1, lease, controller, None)
    assert (told.stale, told.image) == (False, controller.image)
    lease.holds = False
    found = told.image
    assert told.stale
    assert found is told.image, "made once: what is encoded is kept by identity"
    assert [found.topics_by_name["mixed"].partitions[each].leader for each in (0, 1)] == [-1, 2]
    assert found.topics_by_id[mixed.topic_id] is found.topics_by_name["mixed"]
    assert found.topics_by_name["others"] is others
    lease.holds = True
    assert told.image is controller.image
