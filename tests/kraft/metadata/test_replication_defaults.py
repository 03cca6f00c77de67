"""A cluster that grows to three voters gets the replication defaults once, and only for new topics."""

import pytest

from ottla.kraft.metadata.effective_config import config_layers, topic_value
from ottla.kraft.metadata.records import CLUSTER
from ottla.kraft.metadata.replication_defaults import TOPICS_PER_ENTRY, has_grown
from ottla.kraft.metadata.replies import ConfigsAltered, Done, MetadataLevelUpdated, TopicsCreated
from ottla.kraft.metadata.requests import (
    AlterConfigs,
    ChooseReplication,
    ConfigChange,
    CreateTopics,
    NewTopic,
    UpdateMetadataLevel,
)
from ottla.kraft.metadata_cache import MetadataCache
from tests.kraft.metadata.lab import Lab

FACTOR, MINIMUM, VOTERS = "default.replication.factor", "min.insync.replicas", (1, 2, 3)


def grow(lab):
    while has_grown(lab.image, VOTERS):
        lab.call(ChooseReplication(), Done, voters=VOTERS)


def minimum(lab, topic):
    return topic_value(config_layers(lab.image, topic=topic), MINIMUM)


@pytest.mark.parametrize(
    ("static", "new", "old"),
    [
        ({}, (3, 2), 1),
        ({FACTOR: "1"}, (1, 1), 1),
        ({FACTOR: "2"}, (2, 1), 1),
        ({FACTOR: "3"}, (3, 2), 1),
        ({MINIMUM: "1"}, (3, 1), 1),
        ({MINIMUM: "3"}, (3, 3), 3),
    ],
    ids=str,
)
def test_new_topics_get_what_nobody_has_set(static, new, old):
    lab = Lab(3, static=static)
    lab.create("old", (1, 2))
    lab.create("own", (1, 2, 3), configs={MINIMUM: "3"})
    grow(lab)
    (created,) = lab.call(CreateTopics(topics=(NewTopic(name="new"),)), TopicsCreated, voters=VOTERS).topics
    assert (created.replication_factor, minimum(lab, "new")) == new
    assert (minimum(lab, "old"), minimum(lab, "own")) == (old, 3)


def test_it_needs_three_registered_voters_and_level_9():
    lab = Lab(3, level=8)
    assert not has_grown(lab.image, VOTERS)
    lab.call(UpdateMetadataLevel(level=9), MetadataLevelUpdated)
    assert [has_grown(lab.image, voters) for voters in ((1, 2), (1, 2, 4), VOTERS)] == [False, False, True]


def test_a_setting_that_is_removed_later_is_no_growth_even_after_a_snapshot():
    lab, restored = Lab(3), MetadataCache()
    grow(lab)
    lab.call(AlterConfigs(changes=(ConfigChange(resource=CLUSTER, unset=(FACTOR, MINIMUM)),)), ConfigsAltered)
    restored.restore(MetadataCache(lab.image).snapshot(), lab.image.offset, lab.image.term)
    assert not has_grown(restored.image, VOTERS)


def test_many_topics_keep_their_minimum_after_every_entry():
    lab, names = Lab(3), [f"t{number}" for number in range(TOPICS_PER_ENTRY + 1)]
    lab.call(CreateTopics(topics=tuple(NewTopic(name=name, partitions=1) for name in names)), TopicsCreated)
    for is_done in (False, True):
        lab.call(ChooseReplication(), Done, voters=VOTERS)
        assert (MINIMUM in lab.image.cluster_config) == is_done
        assert {minimum(lab, name) for name in names} == {1}
