"""A restore does not trust the names in a restore point, and keeps what is known about its topics."""

import random

import pytest
from msgspec.structs import replace

from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.draft import Draft
from ottla.kraft.metadata.errors import InvalidRequestError, InvalidTopicNameError
from ottla.kraft.metadata.image import EMPTY_IMAGE, snapshot_records
from ottla.kraft.metadata.replies import Done
from ottla.kraft.metadata.requests import CreatePartitions, RestoreMetadata
from ottla.kraft.metadata.restore import restore_metadata
from ottla.kraft.metadata.topic_names import METADATA_TOPIC
from tests.kraft.metadata.lab import Lab


@pytest.mark.parametrize("name", ["../../evil", "/etc/evil", "..", "", METADATA_TOPIC])
def test_a_topic_name_that_no_client_could_create_is_refused_before_anything_is_restored(name: str) -> None:
    source, target = Lab(3), Lab(3)
    topic_id = source.create("orders", (1, 2, 3))
    topic = replace(source.image.topics_by_id[topic_id], name=name)
    saved = replace(source.image, topics_by_id={topic_id: topic}, topics_by_name={name: topic})
    request = RestoreMetadata(key="point", saved=saved, static={}, now_ms=0)
    with pytest.raises((InvalidTopicNameError, InvalidRequestError), match="topic name"):
        restore_metadata(Draft(target.image, random.Random(0), {}, 0), request, (1, 2, 3))


@pytest.mark.parametrize("topic", ["", "orders"])
def test_the_original_number_of_partitions_is_kept(topic: str) -> None:
    source, target = Lab(3), Lab(3)
    source.create("orders", (1, 2, 3))
    for count in (2, 3):
        source.call(CreatePartitions(topic="orders", total_count=count), Done)
    snapshot = MetadataDelta(EMPTY_IMAGE)
    snapshot.replay_all(snapshot_records(source.image))
    request = RestoreMetadata(key="point", saved=snapshot.apply(0, 0), static={}, now_ms=1, topic=topic, new_name=topic)
    draft = Draft(target.image, random.Random(0), {}, 0)
    restore_metadata(draft, request, (1, 2, 3))
    assert draft.delta.apply(0, 0).topics_by_name["orders"].original_partitions == 1
