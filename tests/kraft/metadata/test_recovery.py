"""The metadata of a survivor after the majority of the voters was lost (`ottla quorum recover`)."""

import random
from collections import deque

from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.producer_ids import FIRST_IDS, JUMPS
from ottla.kraft.metadata.records import ProducerIds, encode
from ottla.kraft.metadata.recovery import LEADER_EPOCHS, recovery_records
from ottla.kraft.raft.messages import Entry, EntryKind, HardState
from ottla.kraft.raft.ready import Persist
from ottla.kraft.recovery import continue_as_only_voter, read_metadata
from ottla.kraft.store import RaftStore
from ottla.simulator.disk import SimDisk
from tests.kraft.metadata.invariants import check_step
from tests.kraft.metadata.lab import Lab
from tests.kraft.raft.bench import snapshot_of


def test_the_survivor_leads_its_in_sync_partitions_in_unused_leader_epochs() -> None:
    lab = Lab(3)
    lab.create("orders", (1, 2, 3), (2, 3, 1))
    lab.create("elsewhere", (1, 2))
    before = lab.image
    records = recovery_records(before, 3, random.Random(0), next_offset=before.offset + 1)
    delta = MetadataDelta(before)
    delta.replay_all(records)
    after = delta.apply(before.offset + 1, before.term + 1)
    check_step(before, after, records)
    assert after.next_producer_id >= before.next_producer_id + JUMPS.start
    for topic, number, new in after.partitions():
        old = before.partition(topic.topic_id, number)
        assert new.leader == (3 if 3 in old.isr else -1)
        assert new.leader_epoch >= old.leader_epoch + LEADER_EPOCHS
    assert {node_id for node_id, broker in after.brokers.items() if broker.fenced} == {1, 2}


def test_another_node_of_the_survivors_host_leads_when_it_returns() -> None:
    lab = Lab(4, hosts="aabc")
    lab.create("orders", (2, 3, 4))
    lab.commit(recovery_records(lab.image, 1, random.Random(0), next_offset=len(lab.log)))
    lab.start(2)
    assert lab.compare_equal_logs("orders").leader == 2


async def test_a_survivor_continues_from_its_snapshot_and_the_entries_after_it() -> None:
    disk = SimDisk(random.Random(0))
    store = await RaftStore.open(disk)
    state = encode([ProducerIds(next_id=5000)])
    commands = (encode([]), encode([ProducerIds(next_id=1000)]), state, encode([]))
    entries = tuple(Entry(index, 1, EntryKind.COMMAND, data) for index, data in enumerate(commands, 1))
    await store.persist(deque([Persist(1, HardState(1), None, None, entries)]))
    snapshot = snapshot_of(3, 1, 1, 2, 3, data=state)
    await store.save_snapshot(snapshot, state)
    await store.compact(2)
    before = await continue_as_only_voter(store, 1, "node1:9190", random.Random(0))
    assert (before.entry, before.membership, before.image.next_producer_id) == (4, snapshot.membership, 5000)
    disk.crash()
    after = read_metadata(await RaftStore.open(disk))
    assert after.membership.recoveries == 1
    assert after.image.next_producer_id >= FIRST_IDS.start


def test_two_recoveries_from_the_same_metadata_allocate_different_producer_ids() -> None:
    lab = Lab(3)
    lab.commit([ProducerIds(next_id=FIRST_IDS[-1])])
    next_ids = {
        record.next_id
        for seed in range(20)
        for record in recovery_records(lab.image, 1, random.Random(seed), next_offset=len(lab.log))
        if isinstance(record, ProducerIds)
    }
    assert len(next_ids) == 20
    assert FIRST_IDS[-1] + JUMPS.start <= min(next_ids) < max(next_ids) < 2**52
