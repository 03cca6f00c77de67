"""A cluster chooses Ottla's or Kafka's defaults once, and only a setting changes the choice."""

import random
from unittest.mock import patch

import pytest

from ottla.kraft.metadata import cluster_state
from ottla.kraft.metadata.draft import Draft
from ottla.kraft.metadata.effective_config import ConfigSource, config_layers
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.group_config import describe_group, share_settings
from ottla.kraft.metadata.records import CLUSTER, LATEST_METADATA_LEVEL, MIN_METADATA_LEVEL
from ottla.kraft.metadata.replies import ConfigsAltered, MetadataLevelUpdated
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange, RestoreMetadata, UpdateMetadataLevel
from ottla.kraft.metadata.restore import restore_metadata
from tests.kraft.metadata.lab import Lab

KAFKA = {"cluster.defaults": "kafka"}
KEEPS, DELETES = ("-1", "2147483647"), ("604800000", "10080")


def retentions(image, topic=None, static=None):
    layers = config_layers(image, topic=topic, static=static or {})
    return layers.topic_value("retention.ms")[0], layers.broker_value("offsets.retention.minutes")[0]


def alter(lab, **change):
    (result,) = lab.call(AlterConfigs(changes=(ConfigChange(resource=CLUSTER, **change),)), ConfigsAltered).changes
    if result.refusal is not None:
        raise result.refusal.to_error()


def from_before_the_choice():
    """Return a cluster as an older release has created it."""
    with patch.object(cluster_state, "CLUSTER_ONLY_KEYS", ()):
        return Lab(1, level=7)


@pytest.mark.parametrize(
    ("options", "expected"), [({}, KEEPS), ({"static": KAFKA}, DELETES), ({"level": 7}, KEEPS)], ids=str
)
def test_a_new_cluster_keeps_everything_unless_it_is_like_kafka(options, expected):
    assert retentions(Lab(1, **options).image) == expected


@pytest.mark.parametrize("level", [MIN_METADATA_LEVEL, LATEST_METADATA_LEVEL])
def test_an_upgrade_changes_nothing_until_the_setting_does(level):
    lab = from_before_the_choice()
    lab.call(UpdateMetadataLevel(level=level), MetadataLevelUpdated)
    assert retentions(lab.image) == DELETES
    alter(lab, set={"cluster.defaults": "ottla"})
    assert retentions(lab.image) == KEEPS


def test_the_choice_cannot_be_removed():
    lab = Lab(1)
    with pytest.raises(InvalidConfigError, match="cannot be unset"):
        alter(lab, unset=("cluster.defaults",))
    assert retentions(lab.image) == KEEPS


def test_the_choice_ranks_below_every_setting_and_is_shown_as_the_default():
    lab = Lab(1)
    assert config_layers(lab.image).topic_synonyms("retention.ms") == (
        ("log.retention.ms", "-1", ConfigSource.DEFAULT),
    )
    assert retentions(lab.image, static={"log.retention.ms": "5"})[0] == "5"
    alter(lab, set={"log.retention.ms": "6", "offsets.retention.minutes": "7"})
    assert retentions(lab.image) == ("6", "7")


@pytest.mark.parametrize(
    ("static", "own", "expected"),
    [
        ({}, {}, ("earliest", "read_committed")),
        (KAFKA, {}, ("latest", "read_uncommitted")),
        ({}, {"share.auto.offset.reset": "latest"}, ("latest", "read_committed")),
    ],
)
def test_a_share_group_gets_the_waiting_jobs_and_no_aborted_ones(static, own, expected):
    layers = config_layers(Lab(1, static=static).image)
    settings, shown = share_settings(own, layers), {each.key: each.value for each in describe_group(own, layers)}
    assert (settings.auto_offset_reset, settings.isolation_level) == expected
    assert (shown["share.auto.offset.reset"], shown["share.isolation.level"]) == expected


@pytest.mark.parametrize(
    ("static", "own", "expected"),
    [
        ({}, {}, (20, True)),
        (KAFKA, {}, (5, False)),
        ({}, {"share.delivery.count.limit": "3"}, (3, True)),
        ({"group.share.delivery.count.limit": "4"}, {}, (4, True)),
        ({"group.share.max.delivery.count.limit": "10"}, {}, (10, True)),
    ],
)
def test_a_share_group_waits_for_an_outage_to_end_unless_somebody_has_set_a_limit(static, own, expected):
    settings = share_settings(own, config_layers(Lab(1, static=static).image))
    assert (settings.delivery_count_limit, settings.delays_releases) == expected


def restored(source, target, topic=""):
    source.create("orders", (1,))
    request = RestoreMetadata(key="point", saved=source.image, static={}, now_ms=1, topic=topic, new_name=topic)
    draft = Draft(target.image, random.Random(0), {}, 0)
    restore_metadata(draft, request, (1,))
    return draft.delta.apply(0, 0)


@pytest.mark.parametrize(
    ("source", "target", "expected"), [(Lab, {"static": KAFKA}, KEEPS), (from_before_the_choice, {}, DELETES)]
)
def test_a_restored_cluster_has_the_defaults_of_its_source(source, target, expected):
    image = restored(source(), Lab(1, **target))
    assert retentions(image) == retentions(image, "orders") == expected


def test_a_restored_topic_keeps_its_records_in_a_cluster_with_kafkas_defaults():
    image = restored(Lab(1), Lab(1, static=KAFKA), "orders")
    assert (retentions(image), retentions(image, "orders")[0]) == (DELETES, "-1")
