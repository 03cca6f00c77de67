"""A restore does not trust the names in a restore point."""

import random

import pytest
from msgspec.structs import replace

from ottla.kraft.metadata.draft import Draft
from ottla.kraft.metadata.errors import InvalidRequestError, InvalidTopicNameError
from ottla.kraft.metadata.requests import RestoreMetadata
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
