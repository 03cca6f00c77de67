"""The controller's knowledge of full disks."""

from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.soft_state.broker_room import FullBrokers


def test_leaderships_move_only_after_a_change() -> None:
    room, image = FullBrokers(), MetadataImage()
    assert not room.record_disk_state(1, full=False)
    assert room.record_disk_state(2, full=True)
    assert not room.record_disk_state(2, full=True)
    assert (room.must_move(image), room.must_move(image)) == ((2,), ())
    newer = MetadataImage(brokers={})
    assert room.must_move(newer) == (2,), "the broker may have become a leader since"
    assert room.record_disk_state(2, full=False)
    assert (room.must_move(newer), list(room.full)) == ((), [])
