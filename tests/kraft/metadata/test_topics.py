"""Creating and deleting topics, and adding partitions."""

import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata import replies
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.errors import (
    InvalidPartitionsError,
    InvalidReplicaAssignmentError,
    InvalidReplicationFactorError,
    UnknownTopicError,
)
from ottla.kraft.metadata.records import CLUSTER
from ottla.kraft.metadata.requests import CreatePartitions, CreateTopics, DeleteTopics, NewTopic
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC, OFFSETS_TOPIC
from tests.kraft.metadata.lab import Lab


def create(lab: Lab, *topics: NewTopic, validate_only: bool = False) -> tuple[replies.CreatedTopic, ...]:
    request = CreateTopics(topics=topics, validate_only=validate_only)
    return lab.call(request, replies.TopicsCreated).topics


def refused(lab: Lab, topic: NewTopic) -> tuple[int, str]:
    entries = len(lab.log)
    refusal = create(lab, topic)[0].refusal
    assert refusal is not None
    assert len(lab.log) == entries, "a rejected topic writes no record"
    return refusal.code, refusal.message


def test_a_new_topic_has_live_leaders() -> None:
    lab = Lab(3)
    made = create(lab, NewTopic(name="t", partitions=6, replication_factor=3))[0]
    assert (made.partitions, made.replication_factor, made.refusal) == (6, 3, None)
    topic = lab.image.topic("t")
    assert topic.topic_id == made.topic_id
    leaders = [partition.leader for partition in topic.partitions.values()]
    assert sorted(leaders) == [1, 1, 2, 2, 3, 3]
    assert all(len(partition.isr) == 3 for partition in topic.partitions.values())


def test_a_new_topic_uses_the_clusters_defaults() -> None:
    lab = Lab(3, static={"num.partitions": "4", "default.replication.factor": "2"})
    made = create(lab, NewTopic(name="t"))[0]
    assert (made.partitions, made.replication_factor) == (4, 2)
    lab.configure(CLUSTER, {"num.partitions": "5"})
    assert create(lab, NewTopic(name="u", partitions=0))[0].partitions == 5


def test_a_topic_can_be_created_while_a_broker_is_down() -> None:
    lab = Lab(3)
    lab.fence(2)
    create(lab, NewTopic(name="t", partitions=3, replication_factor=3))
    for number in range(3):
        partition = lab.partition("t", number)
        assert set(partition.isr) == {1, 3}
        assert partition.replicas[2] == 2


def test_the_error_for_too_many_replicas_names_the_live_brokers() -> None:
    lab = Lab(3)
    lab.fence(2)
    code, message = refused(lab, NewTopic(name="t", replication_factor=4))
    assert code == ErrorCode.INVALID_REPLICATION_FACTOR
    assert "the cluster has 3 brokers (2 up); use at most 3" in message


def test_without_a_live_broker_no_topic_can_be_created() -> None:
    lab = Lab(2)
    lab.fence(1, 2)
    code, message = refused(lab, NewTopic(name="t", replication_factor=1))
    assert (code, "no broker is up (2 registered)" in message) == (ErrorCode.INVALID_REPLICATION_FACTOR, True)


@pytest.mark.parametrize(
    ("topic", "code", "words"),
    [
        (NewTopic(name="a b"), ErrorCode.INVALID_TOPIC_EXCEPTION, "only ASCII"),
        (NewTopic(name="taken"), ErrorCode.TOPIC_ALREADY_EXISTS, "'taken' already exists"),
        (NewTopic(name="ta_ken.x"), ErrorCode.INVALID_TOPIC_EXCEPTION, "'ta.ken_x'"),
        (NewTopic(name="t", partitions=-2), ErrorCode.INVALID_PARTITIONS, "-2 partitions"),
        (NewTopic(name="t", replication_factor=-3), ErrorCode.INVALID_REPLICATION_FACTOR, "-3"),
        (NewTopic(name="t", partitions=10_001), ErrorCode.POLICY_VIOLATION, "10000"),
        (NewTopic(name="t", configs={"retention": "1"}), ErrorCode.INVALID_CONFIG, "retention.ms"),
        (NewTopic(name="t", assignments=((1, 9),)), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "not registered: 9"),
        (NewTopic(name="t", assignments=((1, 1),)), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "twice"),
        (NewTopic(name="t", assignments=((1, 2), (1,))), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "has 2 replicas"),
        (NewTopic(name="t", assignments=((),)), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "no broker"),
        (NewTopic(name="t", assignments=((3,),)), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "alive"),
        (NewTopic(name="t", assignments=((1,),), partitions=2), ErrorCode.INVALID_REQUEST, "one or the other"),
        (
            NewTopic(name="t", assignments=((1,),), replication_factor=2),
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            "one or the other",
        ),
    ],
)
def test_invalid_topics_are_rejected_with_a_reason(topic: NewTopic, code: ErrorCode, words: str) -> None:
    lab = Lab(3)
    lab.create("taken", (1,))
    lab.create("ta.ken_x", (1,))
    lab.fence(3)
    found, message = refused(lab, topic)
    assert (ErrorCode(found), words in message) == (code, True), message


def test_an_invalid_topic_does_not_affect_the_others() -> None:
    lab = Lab(1)
    made = create(lab, NewTopic(name="a"), NewTopic(name="a"), NewTopic(name="b.c"), NewTopic(name="b_c"))
    assert [topic.refusal is None for topic in made] == [True, False, True, False]
    assert set(lab.image.topics_by_name) == {"a", "b.c"}


def test_validate_only_creates_nothing() -> None:
    lab = Lab(1)
    entries = len(lab.log)
    made = create(lab, NewTopic(name="a"), NewTopic(name=".."), validate_only=True)
    assert [topic.refusal is None for topic in made] == [True, False]
    assert len(lab.log) == entries


def test_a_topics_configuration_is_created_and_deleted_with_it() -> None:
    lab = Lab(1)
    lab.create("t", (1,), configs={"retention.ms": " 5 "})
    assert lab.image.config(topic_resource("t")) == {"retention.ms": "5"}
    lab.call(DeleteTopics(names=("t",)), replies.TopicsDeleted)
    assert lab.image.config(topic_resource("t")) == {}
    lab.create("t", (1,))
    assert lab.image.config(topic_resource("t")) == {}


def test_a_recreated_topic_has_another_id() -> None:
    """I8, KAFKA-12257: the id distinguishes the old topic from the new one."""
    lab = Lab(2)
    old = lab.create("t", (1, 2))
    lab.call(DeleteTopics(names=("t",)), replies.TopicsDeleted)
    new = lab.create("t", (1, 2))
    assert new != old
    assert set(lab.image.topics_by_id) == {new}


def test_deletion_has_a_result_for_each_topic() -> None:
    lab = Lab(1)
    topic_id = lab.create("t", (1,))
    deleted = lab.call(DeleteTopics(names=("t", "t", "u")), replies.TopicsDeleted).topics
    assert deleted[0].topic_id == topic_id
    assert [topic.refusal and topic.refusal.code for topic in deleted] == [None, 3, 3]


def test_the_offsets_topic_cannot_be_deleted_or_get_more_partitions() -> None:
    lab = Lab(1)
    lab.create(OFFSETS_TOPIC, (1,))
    (kept,) = lab.call(DeleteTopics(names=(OFFSETS_TOPIC,)), replies.TopicsDeleted).topics
    assert "delete groups instead" in kept.refusal.message
    with pytest.raises(InvalidPartitionsError, match="fixed number of partitions"):
        lab.call(CreatePartitions(topic=OFFSETS_TOPIC, total_count=2), replies.Done)
    assert lab.image.partition(OFFSETS_TOPIC, 1) is None


def test_the_topic_of_delayed_records_cannot_be_deleted_or_get_more_partitions() -> None:
    lab = Lab(1)
    lab.create(DELAYS_TOPIC, (1,))
    (kept,) = lab.call(DeleteTopics(names=(DELAYS_TOPIC,)), replies.TopicsDeleted).topics
    assert "delete their topics" in kept.refusal.message
    with pytest.raises(InvalidPartitionsError, match="fixed number of partitions"):
        lab.call(CreatePartitions(topic=DELAYS_TOPIC, total_count=2), replies.Done)


def test_new_partitions_go_to_the_brokers_with_the_fewest() -> None:
    lab = Lab(3)
    lab.create("t", (1,), (1,))
    lab.call(CreatePartitions(topic="t", total_count=4), replies.Done)
    assert sorted(lab.partition("t", n).leader for n in (2, 3)) == [2, 3]


def test_partitions_can_be_added_with_given_replicas() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2))
    request = CreatePartitions(topic="t", total_count=2, assignments=((3, 1),), validate_only=True)
    lab.call(request, replies.Done)
    assert lab.image.partition("t", 1) is None
    lab.call(CreatePartitions(topic="t", total_count=2, assignments=((3, 1),)), replies.Done)
    assert lab.partition("t", 1).replicas == (3, 1)


@pytest.mark.parametrize(
    ("request_", "error", "words"),
    [
        (CreatePartitions(topic="u", total_count=2), UnknownTopicError, "no topic 'u'"),
        (CreatePartitions(topic="t", total_count=1), InvalidPartitionsError, "has 1 partition, and"),
        (CreatePartitions(topic="t", total_count=0), InvalidPartitionsError, "only be added"),
        (
            CreatePartitions(topic="t", total_count=3, assignments=((1, 2),)),
            InvalidReplicaAssignmentError,
            "gets 2 new partitions, but 1",
        ),
        (
            CreatePartitions(topic="t", total_count=2, assignments=((1,),)),
            InvalidReplicaAssignmentError,
            "has 2 replicas",
        ),
    ],
)
def test_invalid_new_partitions_are_rejected(request_: CreatePartitions, error: type[Exception], words: str) -> None:
    lab = Lab(2)
    lab.create("t", (1, 2))
    with pytest.raises(error, match=words):
        lab.call(request_, replies.Done)


def test_adding_partitions_needs_a_live_broker() -> None:
    lab = Lab(2)
    lab.create("t", (1, 2))
    lab.fence(1, 2)
    with pytest.raises(InvalidReplicationFactorError, match="no broker is up"):
        lab.call(CreatePartitions(topic="t", total_count=2), replies.Done)


def test_lists_may_contain_spaces_and_contradictory_settings_are_rejected() -> None:
    """Kafka does the same."""
    lab = Lab(1)
    lab.create("t", (1,), configs={"cleanup.policy": "compact, delete"})
    topic = topic_resource("t")
    assert lab.image.config(topic)["cleanup.policy"] == "compact,delete"
    lab.configure(topic, {"max.compaction.lag.ms": "1000"})
    refusal = lab.configure(topic, {"min.compaction.lag.ms": "1001"}).refusal
    assert "min.compaction.lag.ms=1001 exceeds max.compaction.lag.ms=1000" in refusal.message
    refusal = lab.configure(CLUSTER, {"log.cleaner.max.compaction.lag.ms": "1"}).refusal
    assert refusal is None
    refusal = lab.configure(CLUSTER, {"log.cleaner.min.compaction.lag.ms": "2"}).refusal
    assert refusal is not None
