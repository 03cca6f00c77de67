"""Brokers: registration, fencing, controlled shutdown."""

from uuid import UUID

import pytest

from ottla.kraft.metadata import replies
from ottla.kraft.metadata.errors import (
    BrokerNotRegisteredError,
    DuplicateBrokerRegistrationError,
    InconsistentClusterIdError,
    InvalidRequestError,
    StaleBrokerEpochError,
    UnsupportedMetadataLevelError,
)
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL, MIN_METADATA_LEVEL, BrokerEndpoint
from ottla.kraft.metadata.requests import (
    BrokerHeartbeat,
    CreateTopics,
    ElectLeaders,
    FenceBroker,
    NewTopic,
    RegisterBrokerRequest,
)
from ottla.simulator.invariants.metadata import check_image
from tests.kraft.metadata.lab import Lab


def request(node_id: int = 9, **fields: object) -> RegisterBrokerRequest:
    told = {
        "cluster_id": "",
        "incarnation": UUID(int=1),
        "listeners": {"PEER": BrokerEndpoint("h", 1)},
        "min_metadata_level": MIN_METADATA_LEVEL,
        "max_metadata_level": LATEST_METADATA_LEVEL,
        **fields,
    }
    return RegisterBrokerRequest(node_id=node_id, **told)


def test_a_new_broker_is_fenced_and_its_epoch_is_the_offset_of_its_registration() -> None:
    lab = Lab(0)
    offset = len(lab.log)
    assert lab.register(1) == offset
    assert lab.image.brokers[1].fenced
    assert lab.image.brokers[1].listeners["GRPC"] == BrokerEndpoint("host", 9001)


def test_a_broker_is_unfenced_once_it_has_applied_its_own_registration() -> None:
    lab = Lab(0)
    epoch = lab.register(1)
    behind = BrokerHeartbeat(node_id=1, broker_epoch=epoch, metadata_offset=epoch - 1)
    assert lab.call(behind, replies.HeartbeatReply) == replies.HeartbeatReply(fenced=True, caught_up=False)
    reply = lab.heartbeat(1)
    assert (reply.fenced, reply.caught_up) == (False, True)


def test_a_broker_can_ask_to_stay_fenced() -> None:
    lab = Lab(0)
    lab.register(1)
    assert lab.heartbeat(1, wants_fence=True).fenced
    assert not lab.heartbeat(1).fenced
    assert lab.heartbeat(1, wants_fence=True).fenced


def test_each_incarnation_gets_a_higher_epoch_and_the_old_one_is_rejected() -> None:
    lab = Lab(2)
    old = lab.epoch(1)
    lab.fence(1)
    assert lab.register(1) > old
    with pytest.raises(StaleBrokerEpochError, match="a later incarnation"):
        lab.call(BrokerHeartbeat(node_id=1, broker_epoch=old, metadata_offset=99), replies.HeartbeatReply)


def test_a_repeated_registration_has_no_effect() -> None:
    """The first response may have been lost."""
    lab = Lab(0)
    incarnation = UUID(int=77)
    epoch = lab.register(1, incarnation=incarnation)
    lab.heartbeat(1)
    entries = len(lab.log)
    assert lab.register(1, incarnation=incarnation) == epoch
    assert len(lab.log) == entries
    assert not lab.image.brokers[1].fenced


def test_an_incarnation_can_change_its_listeners() -> None:
    lab = Lab(0)
    lab.call(request(), replies.BrokerRegistered)
    lab.heartbeat(9)
    moved = request(listeners={"PEER": BrokerEndpoint("h", 2)})
    lab.call(moved, replies.BrokerRegistered)
    assert lab.image.brokers[9].listeners == {"PEER": BrokerEndpoint("h", 2)}
    assert not lab.image.brokers[9].fenced


def test_the_node_id_of_a_live_broker_is_rejected() -> None:
    lab = Lab(1)
    with pytest.raises(DuplicateBrokerRegistrationError, match=r"node id 1 .*PEER://host:9101"):
        lab.register(1, directory_id=UUID(int=50))
    lab.fence(1)
    lab.register(1, directory_id=UUID(int=50))


def test_a_broker_of_another_cluster_is_rejected() -> None:
    with pytest.raises(InconsistentClusterIdError, match="belongs to cluster elsewhere"):
        Lab(0).call(request(cluster_id="elsewhere"), replies.BrokerRegistered)


def test_a_broker_that_does_not_know_the_level_is_refused() -> None:
    with pytest.raises(
        UnsupportedMetadataLevelError, match=f"levels 10 to 11, the cluster is at {LATEST_METADATA_LEVEL}"
    ):
        Lab(0).call(request(min_metadata_level=10, max_metadata_level=11), replies.BrokerRegistered)


def test_a_negative_node_id_is_rejected() -> None:
    with pytest.raises(InvalidRequestError, match="node id -1"):
        Lab(0).call(request(-1), replies.BrokerRegistered)


def test_an_unknown_broker_is_asked_to_register() -> None:
    with pytest.raises(BrokerNotRegisteredError, match="must register"):
        Lab(0).call(BrokerHeartbeat(node_id=1, broker_epoch=0, metadata_offset=0), replies.HeartbeatReply)


def test_fencing_moves_leaderships_in_one_log_entry() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3), (2, 3, 1), (3, 1, 2))
    entries = len(lab.log)
    lab.fence(1)
    assert len(lab.log) == entries + 1
    assert [lab.partition("t", n).leader for n in range(3)] == [2, 2, 3]
    assert all(1 not in lab.partition("t", n).isr for n in range(3))


def _with_many(lab: Lab, replication_factor: int) -> None:
    topic = NewTopic(name="t", partitions=1200, replication_factor=replication_factor)
    lab.call(CreateTopics(topics=(topic,)), replies.TopicsCreated)


def _in_isrs(lab: Lab, node_id: int) -> int:
    return sum(node_id in partition.isr for _, _, partition in lab.image.partitions())


def test_a_dead_broker_leaves_thousands_of_isrs_in_steps() -> None:
    """Brokers can serve requests while they apply the changes."""
    lab = Lab(3)
    _with_many(lab, 3)
    lab.unsettled = {1}
    lab.fence(1)
    assert _in_isrs(lab, 1) == 700
    assert lab.settle(1) == [500, 200]
    check_image(lab.image)


def test_a_broker_that_is_unfenced_again_stays_in_the_remaining_isrs() -> None:
    lab = Lab(3)
    _with_many(lab, 3)
    lab.unsettled = {1}
    lab.fence(1)
    lab.unsettled = ()
    assert not lab.heartbeat(1).fenced
    assert lab.settle(1) == [0]
    assert _in_isrs(lab, 1) == 700


def test_a_controlled_shutdown_ends_after_all_brokers_have_applied_the_last_change() -> None:
    lab = Lab(3)
    _with_many(lab, 3)
    lab.unsettled = {1}
    assert not lab.heartbeat(1, wants_shutdown=True).may_stop
    assert not lab.heartbeat(1, wants_shutdown=True).may_stop
    assert lab.settle(1) == [500, 200]
    lab.unsettled = ()
    last = len(lab.log) - 1
    assert not lab.heartbeat(1, wants_shutdown=True, brokers_applied=last - 1).may_stop
    assert lab.heartbeat(1, wants_shutdown=True, brokers_applied=last).may_stop


def test_a_returning_broker_becomes_leader_of_thousands_of_partitions_in_steps() -> None:
    lab = Lab(1)
    _with_many(lab, 1)
    lab.unsettled = {1}
    lab.fence(1)
    lab.settle(1)
    lab.unsettled = ()
    lab.heartbeat(1)
    assert _in_isrs(lab, 1) == 500
    assert lab.settle(1) == [500, 200]


def test_partitions_without_a_leader_are_processed_first() -> None:
    """One of 10,000 partitions had no leader until all others were processed."""
    lab = Lab(3)
    lab.unsettled = [1]
    lab.create("followed", *[(2, 1, 3)] * 600)
    lab.create("led", *[(1, 2, 3)] * 300)
    lab.fence(1)
    leaders = {lab.partition("led", number).leader for number in range(300)}
    assert leaders == {2}
    assert lab.settle(1) == [400]


def test_partitions_in_use_get_a_new_leader_first() -> None:
    """Most of 10,000 partitions are idle, and producers wait for the others."""
    lab = Lab(3)
    lab.unsettled = [1]
    lab.create("idle", *[(1, 2, 3)] * 600)
    lab.create("used", *[(1, 2, 3)] * 2)
    used = lab.image.topics_by_name["used"].topic_id
    request = FenceBroker(node_id=1, broker_epoch=lab.epoch(1), in_use=frozenset([(used, 1)]))
    lab.call(request, replies.LeadersRebalanced)
    assert [lab.partition("used", number).leader for number in (0, 1)] == [1, 2]


def test_other_partitions_follow_when_those_without_a_leader_fill_an_entry() -> None:
    lab = Lab(3)
    lab.unsettled = [1]
    lab.create("followed", *[(2, 1, 3)] * 10)
    lab.create("led", *[(1, 2, 3)] * 500)
    request = FenceBroker(node_id=1, broker_epoch=lab.epoch(1))
    assert lab.call(request, replies.LeadersRebalanced).more
    assert lab.settle(1) == [10]


def test_fencing_an_earlier_incarnation_or_a_fenced_broker_does_nothing() -> None:
    lab = Lab(1)
    entries = len(lab.log)
    lab.call(FenceBroker(node_id=1, broker_epoch=lab.epoch(1) - 1), replies.LeadersRebalanced)
    lab.call(FenceBroker(node_id=5, broker_epoch=0), replies.LeadersRebalanced)
    assert len(lab.log) == entries
    lab.fence(1)
    entries = len(lab.log)
    lab.fence(1)
    assert len(lab.log) == entries


def test_a_returning_broker_leads_partitions_that_have_no_other_leader() -> None:
    lab = Lab(2)
    lab.create("t", (1,))
    lab.fence(1)
    assert (lab.partition("t").leader, lab.partition("t").elr) == (-1, (1,))
    lab.heartbeat(1)
    assert (lab.partition("t").leader, lab.partition("t").isr) == (1, (1,))


# The last replica of a partition, and its disk: I4, KIP-966


def test_after_a_crash_a_broker_that_syncs_can_lead() -> None:
    lab = Lab(1)
    lab.create("t", (1,))
    lab.fence(1)
    lab.register(1, clean_shutdown=False)
    lab.heartbeat(1)
    assert (lab.compare_equal_logs("t").leader, lab.image.unclean_elections) == (1, 0)


def test_without_fsync_a_broker_stays_eligible_only_after_a_clean_shutdown() -> None:
    for clean in (True, False):
        lab = Lab(1)
        lab.create("t", (1,), configs={"flush.policy": "os"})
        lab.fence(1)
        lab.register(1, clean_shutdown=clean)
        lab.heartbeat(1)
        assert (lab.partition("t").elr, lab.partition("t").last_known_elr) == (((1,), ()) if clean else ((), (1,)))
        assert (lab.compare_equal_logs("t").leader, lab.image.unclean_elections) == (1, not clean)


def test_a_broker_with_a_new_disk_cannot_lead() -> None:
    lab = Lab(1)
    lab.create("t", (1,))
    lab.fence(1)
    lab.register(1, directory_id=UUID(int=999), clean_shutdown=True)
    lab.heartbeat(1)
    partition = lab.compare_equal_logs("t")
    assert (partition.leader, partition.elr, partition.last_known_elr) == (-1, (), ())
    assert _elect_uncleanly(lab) == 1, "there is no other replica"


def test_a_replica_with_a_new_disk_is_neither_eligible_nor_last_known() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3), configs={"min.insync.replicas": "2"})
    for node_id in (1, 2, 3):
        lab.fence(node_id)
    assert lab.partition("t").elr == (2, 3)
    lab.replace_disk(2)
    lab.start(1)
    assert (lab.partition("t").elr, lab.partition("t").last_known_elr) == ((3,), (1,))


@pytest.mark.parametrize("emptied", [1, 2, 3])
def test_a_lagging_replica_that_loses_its_disk_counts_as_empty(emptied: int) -> None:
    """It was not in the ELR, so it cannot be removed from there."""
    lab = Lab(4)
    lab.create("t", (1, 2, 3, 4))
    for node_id in (1, 2, 3, 4):
        lab.fence(node_id)
    assert lab.partition("t").elr == (4,)
    lab.replace_disk(emptied)
    others = [node_id for node_id in (1, 2, 3) if node_id != emptied]
    lab.replace_disk(others[0])
    lab.start(others[1])
    assert lab.partition("t").last_known_elr == (others[1],)


def test_a_replica_that_lost_its_page_cache_is_last_known_before_a_lagging_one() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3), configs={"flush.policy": "os"})
    for node_id in (1, 2, 3):
        lab.fence(node_id)
    lab.replace_disk(2)
    lab.register(3, clean_shutdown=False)
    assert lab.partition("t").last_known_elr == (3, 1)


def _elect_uncleanly(lab: Lab) -> int:
    lab.call(ElectLeaders(partitions=(("t", 0),), unclean=True), replies.LeadersElected)
    return lab.partition("t").leader


# Controlled shutdown


def test_a_controlled_shutdown_moves_leaderships_and_waits_for_all_brokers() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    reply = lab.heartbeat(1, wants_shutdown=True)
    assert (reply.may_stop, reply.in_controlled_shutdown, reply.fenced) == (False, True, False)
    assert (lab.partition("t").leader, lab.partition("t").isr) == (2, (2, 3))
    moved_at = lab.image.brokers[1].shutdown_offset
    reply = lab.heartbeat(1, wants_shutdown=True, brokers_applied=moved_at - 1)
    assert not reply.may_stop, "other brokers may still send clients to it"
    reply = lab.heartbeat(1, wants_shutdown=True, brokers_applied=moved_at)
    assert (reply.may_stop, reply.fenced) == (True, True)


def test_a_fenced_broker_may_stop_at_once() -> None:
    lab = Lab(2)
    lab.fence(1)
    assert lab.heartbeat(1, wants_shutdown=True).may_stop


def test_a_stopping_broker_cannot_rejoin_an_isr() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    lab.heartbeat(1, wants_shutdown=True)
    lab.heartbeat(1)
    assert lab.propose_isr("t", (1, 2, 3)).refusal is not None


def test_a_stopped_broker_returns_as_a_new_incarnation() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    lab.heartbeat(1, wants_shutdown=True)
    assert lab.heartbeat(1, wants_shutdown=True).may_stop
    assert lab.heartbeat(1).fenced, "it is in a controlled shutdown"
    lab.start(1)
    assert not lab.image.brokers[1].in_controlled_shutdown


def test_the_whole_cluster_can_be_stopped_and_started() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3), configs={"min.insync.replicas": "2"})
    for node_id in (1, 2, 3):
        lab.heartbeat(node_id, wants_shutdown=True)
        assert lab.heartbeat(node_id, wants_shutdown=True).may_stop
    assert (lab.partition("t").leader, lab.partition("t").elr) == (-1, (2, 3))
    lab.start(1)
    assert lab.partition("t").leader == -1, "1 stopped while 2 and 3 could commit without it"
    lab.start(2)
    lab.start(3)
    assert lab.partition("t").leader == -1, "both have restarted, so their logs are compared first"
    assert lab.compare_equal_logs("t").leader == 2
