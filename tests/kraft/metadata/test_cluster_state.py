"""The cluster id, the metadata level, producer ids, and the requests that the controller accepts."""

import random

import msgspec
import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata import cluster_state, replies
from ottla.kraft.metadata.cluster_state import allocate_producer_ids
from ottla.kraft.metadata.controller import Controller
from ottla.kraft.metadata.draft import Draft
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.errors import (
    FeatureUpdateFailedError,
    InvalidConfigError,
    MetadataError,
    NotControllerError,
    Refusal,
    TopicExistsError,
)
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.metadata.records import (
    CLUSTER,
    LATEST_METADATA_LEVEL,
    MIN_METADATA_LEVEL,
    ClusterId,
    FeatureLevel,
    ProducerIds,
)
from ottla.kraft.metadata.requests import (
    AllocateProducerIds,
    Bootstrap,
    ControllerRequest,
    CreateTopics,
    FenceBroker,
    UpdateMetadataLevel,
)
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC, OFFSETS_TOPIC
from tests.kraft.metadata.lab import Lab


def test_the_first_controller_gives_the_cluster_its_id_and_level() -> None:
    lab = Lab(0)
    assert lab.log[0][0] == FeatureLevel(metadata_level=LATEST_METADATA_LEVEL)
    assert isinstance(lab.log[0][1], ClusterId)
    assert len(lab.image.cluster_id) == 22
    assert lab.call(Bootstrap(cluster_id="other"), replies.Done) == replies.Done()
    assert len(lab.log) == 1
    assert Lab(0, seed=2).image.cluster_id != lab.image.cluster_id


def test_the_cluster_id_can_be_chosen() -> None:
    result = Controller(random.Random(1), {}, random.Random(2)).handle(
        EMPTY_IMAGE, Bootstrap(cluster_id="mine"), next_offset=0
    )
    assert ClusterId(cluster_id="mine") in result.records


def test_the_first_controller_writes_its_cluster_wide_settings_to_the_log() -> None:
    told = {"min.insync.replicas": "2", "default.replication.factor": "3"}
    lab = Lab(0, static={**told, "log.retention.ms": "5"})
    assert lab.image.config(CLUSTER) == told | {"cluster.defaults": "ottla"}
    with pytest.raises(InvalidConfigError):
        Lab(0, static={"min.insync.replicas": "none"})


def test_a_controller_without_a_cluster_id_rejects_other_requests() -> None:
    with pytest.raises(NotControllerError):
        Controller(random.Random(1), {}, random.Random(2)).handle(EMPTY_IMAGE, CreateTopics(topics=()), next_offset=0)


def test_the_metadata_level_can_be_raised_but_not_lowered(monkeypatch: pytest.MonkeyPatch) -> None:
    lab = Lab(2)
    with pytest.raises(FeatureUpdateFailedError, match="cannot be lowered"):
        lab.call(UpdateMetadataLevel(level=0), replies.MetadataLevelUpdated)
    with pytest.raises(FeatureUpdateFailedError, match="upgrade all nodes first"):
        lab.call(UpdateMetadataLevel(level=LATEST_METADATA_LEVEL + 1), replies.MetadataLevelUpdated)
    same = UpdateMetadataLevel(level=LATEST_METADATA_LEVEL)
    assert lab.call(same, replies.MetadataLevelUpdated).level == LATEST_METADATA_LEVEL


def test_a_new_level_needs_brokers_that_support_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """A cluster of this release, after all its nodes have been upgraded to a release with another level."""
    lab, new = Lab(2), LATEST_METADATA_LEVEL + 1
    monkeypatch.setattr(cluster_state, "LATEST_METADATA_LEVEL", new)
    with pytest.raises(FeatureUpdateFailedError, match=r"brokers \[1, 2\] do not support"):
        lab.call(UpdateMetadataLevel(level=new), replies.MetadataLevelUpdated)
    lab.fence(1, 2)
    for node_id in (1, 2):
        lab.register(node_id, max_metadata_level=new)
    assert lab.call(UpdateMetadataLevel(level=new), replies.MetadataLevelUpdated).level == new


def offsets_segment_bytes_after_raise(lab: Lab, level: int) -> int:
    lab.call(UpdateMetadataLevel(level=level), replies.MetadataLevelUpdated)
    return int(lab.image.config(topic_resource(OFFSETS_TOPIC))["segment.bytes"])


def test_an_old_offsets_topic_gets_small_segments_once() -> None:
    lab, large = Lab(level=6), {"segment.bytes": str(100 << 20)}
    for topic in (OFFSETS_TOPIC, DELAYS_TOPIC):
        lab.create(topic, (1, 2, 3), configs=large)
    assert offsets_segment_bytes_after_raise(lab, 6) == 100 << 20
    assert offsets_segment_bytes_after_raise(lab, MIN_METADATA_LEVEL) == 1 << 20
    assert lab.image.config(topic_resource(DELAYS_TOPIC)) == large
    lab.configure(topic_resource(OFFSETS_TOPIC), large)
    assert offsets_segment_bytes_after_raise(lab, LATEST_METADATA_LEVEL) == 100 << 20


@pytest.mark.parametrize(
    ("level", "size", "static"),
    [(6, 99 << 20, {}), (6, 100 << 20, {"offsets.topic.segment.bytes": "104857600"}), (7, 100 << 20, {})],
)
def test_the_offsets_topic_keeps_a_segment_size_that_was_chosen(level: int, size: int, static: dict[str, str]) -> None:
    lab = Lab(static=static, level=level)
    lab.create(OFFSETS_TOPIC, (1, 2, 3), configs={"segment.bytes": str(size)})
    assert offsets_segment_bytes_after_raise(lab, LATEST_METADATA_LEVEL) == size


def test_producer_ids_are_allocated_once() -> None:
    lab = Lab(2)
    blocks = [
        lab.call(AllocateProducerIds(node_id=node_id, broker_epoch=lab.epoch(node_id)), replies.ProducerIdBlock)
        for node_id in (1, 2, 1)
    ]
    first_id = blocks[0].first_id
    assert [(block.first_id - first_id, block.count) for block in blocks] == [(0, 1000), (1000, 1000), (2000, 1000)]
    registering = lab.call(AllocateProducerIds(node_id=1, broker_epoch=-1), replies.ProducerIdBlock)
    assert registering.first_id == first_id + 3000


@pytest.mark.parametrize("allocated", [0, 5000])
def test_each_cluster_counts_producer_ids_from_a_random_one(allocated: int) -> None:
    """A producer may outlive its cluster. A metadata log may have ids that were allocated from 0."""
    lab = Lab(1)
    if allocated:
        lab.commit([ProducerIds(next_id=allocated)])
    first_ids = set()
    for seed in range(20):
        draft = Draft(lab.image, random.Random(seed), {}, len(lab.log))
        result = allocate_producer_ids(draft, AllocateProducerIds(node_id=1, broker_epoch=-1))
        assert isinstance(result.reply, replies.ProducerIdBlock)
        assert result.records == [ProducerIds(next_id=result.reply.first_id + result.reply.count, broker=1)]
        first_ids.add(result.reply.first_id)
    assert len(first_ids) == 20
    assert 2**40 <= min(first_ids) < max(first_ids) < 2**52


def test_internal_requests_are_not_accepted_from_the_network() -> None:
    for internal in (Bootstrap(), FenceBroker(node_id=1, broker_epoch=1)):
        with pytest.raises(msgspec.ValidationError):
            msgspec.msgpack.decode(msgspec.msgpack.encode(internal), type=ControllerRequest)


def test_a_refusal_keeps_its_code_text_and_retriability_when_it_is_sent() -> None:
    """I9."""
    for error in (TopicExistsError("t is there"), NotControllerError("ask another")):
        back = Refusal.of(error).to_error()
        assert (type(back), str(back)) == (type(error), str(error))
        assert back.retriable == error.retriable
    other = Refusal(int(ErrorCode.KAFKA_STORAGE_ERROR), "disk", retriable=True).to_error()
    assert (type(other), other.code, other.retriable) == (MetadataError, ErrorCode.KAFKA_STORAGE_ERROR, True)
    assert Refusal(4711, "later").to_error().code is ErrorCode.UNKNOWN_SERVER_ERROR
