"""The mark of a purge never covers a record that was published after its count."""

from msgspec.structs import replace

from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.group_controls import pause_of, purged_end, restored_controls
from ottla.kraft.metadata.image import EMPTY_IMAGE, snapshot_records
from ottla.kraft.metadata.records import GroupPause, PartitionChange, PartitionEnd
from ottla.kraft.metadata.remote_log import RemoteLog
from ottla.kraft.metadata.replies import Done
from ottla.kraft.metadata.requests import ClearGroupControl, MarkPurged, SetGroupPause
from tests.kraft.metadata.lab import Lab


def purged(*ends: int) -> Lab:
    lab = Lab(3)
    lab.create("jobs", (1, 2, 3), (2, 3, 1))
    purge(lab, *ends)
    return lab


def purge(lab: Lab, *ends: int) -> None:
    topic = lab.image.topics_by_name["jobs"]
    marks = tuple(
        PartitionEnd(topic.topic_id, number, end, topic.partitions[number].leader_epoch)
        for number, end in enumerate(ends)
    )
    lab.call(MarkPurged(group="g", ends=marks, topics=("jobs",)), Done)


def ends(lab: Lab) -> list[int]:
    return [purged_end(lab.image, "g", "jobs", number) for number in (0, 1)]


def test_no_end_falls_until_its_partition_is_reset() -> None:
    lab = purged(10, 20)
    purge(lab, 15, 5)
    assert ends(lab) == [15, 20]
    lab.call(ClearGroupControl(group="g", partitions=((lab.image.topics_by_name["jobs"].topic_id, 0),)), Done)
    assert ends(lab) == [0, 20]


def test_an_election_voids_a_mark_only_if_it_may_have_lost_records() -> None:
    lab = purged(10, 20)
    lab.fence(2)
    assert ends(lab) == [10, 20]
    before, delta = lab.partition("jobs"), MetadataDelta(lab.image)
    epoch = before.leader_epoch + 1
    delta.replay(
        PartitionChange(
            topic_id=lab.image.topics_by_name["jobs"].topic_id,
            partition=0,
            partition_epoch=before.partition_epoch + 1,
            leader_epoch=epoch,
            unclean_epoch=epoch,
        )
    )
    lab.image = delta.apply(lab.image.offset + 1, lab.image.term)
    assert ends(lab) == [0, 20]


def test_a_snapshot_has_a_pause_which_ends_at_its_time() -> None:
    lab, pause = purged(10), GroupPause("User:ann", 1000, 2000)
    lab.call(SetGroupPause(group="g", pause=pause), Done)
    snapshot = MetadataDelta(EMPTY_IMAGE)
    snapshot.replay_all(snapshot_records(lab.image))
    image = snapshot.apply(0, 0)
    assert image.group_controls == lab.image.group_controls
    assert [pause_of(image, "g", now_ms) for now_ms in (1999, 2000)] == [pause, None]


def test_a_restored_mark_ends_with_its_log() -> None:
    image = purged(10, 20).image
    logs = {number: RemoteLog(start_offset=15) for number in (0, 1)}
    (control,) = restored_controls(replace(image, remote_logs={image.topics_by_name["jobs"].topic_id: logs}))
    assert [end.offset for end in control.purged] == [10, 15]
