"""docs/reference/transcripts.md shows what the nodes do, and its sentences agree with its transcripts.

If a test of the sentences fails after `make docs`, the protocol has changed: correct the page and the test.
"""

import re

import pytest

from docgen.transcripts import BLOCK, SCENARIOS, TARGET, transcript, transcripts_page


def shown(name: str) -> str:
    """Return a transcript as the page shows it."""
    return "".join(block["lines"] for block in BLOCK.finditer(TARGET.read_text("utf-8")) if block["name"] == name)


def assert_order(text: str, *parts: str) -> None:
    """Assert that all parts occur, and for the first time in this order. `*` stands for any text within a line."""
    positions = {}
    for part in parts:
        match = re.search(".*".join(map(re.escape, part.split("*"))), text)
        assert match is not None, f"no line has {part!r}"
        positions[part] = match.start()
    assert sorted(parts, key=positions.__getitem__) == list(parts)


def test_the_page_is_up_to_date() -> None:
    assert TARGET.read_text("utf-8") == transcripts_page(), "run `make docs`, and read the page"


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_transcript_does_not_depend_on_random_numbers(name: str) -> None:
    """Otherwise every commit that draws one more number would change the page."""
    assert "\n".join(transcript(name, seed=2)) + "\n" == shown(name)


def test_a_pre_vote_and_a_vote_elect_a_controller_which_commits_an_empty_entry_and_fences_the_dead_broker() -> None:
    text = shown("election")
    assert_order(
        text,
        "node 1  is killed",
        "2 -> 3  PreVote(",
        "3 -> 2  PreVoteResponse(granted=True)",
        "2 -> 3  RequestVote(",
        "3 -> 2  RequestVoteResponse(granted=True)",
        "node 2  leads the quorum",
        "2 -> 3  AppendEntries(",
        "3 -> 2  AppendEntriesResponse(success=True",
        "node 2  commits entry *: NOOP",
        "node 2  commits entry *: BrokerChange(node_id=1, fenced=True)",
        "3 -> 2  BrokerHeartbeat(",
    )
    empty, fence = re.findall(r"commits entry (\d+)", text)
    for index in (empty, fence):
        assert_order(text, f"success=True, index={index}", f"commits entry {index}", f"commit_index={index}")


def test_a_record_is_sent_before_the_leaders_sync_and_committed_after_the_last_members_sync() -> None:
    text = shown("commit")
    for follower in (1, 3):
        assert_order(text, f"2 -> {follower}  PartitionData(batches=[A]", "node 2  has synced up to 1")
        assert_order(text, f"node {follower}  has synced up to 1", f"{follower} -> 2  ReplicaAck(flushed_offset=1)")
    assert_order(
        text,
        "node 2  has synced up to 1",
        "3 -> 2  ReplicaAck",
        "node 1  has synced up to 1",
        "1 -> 2  ReplicaAck",
        "node 2  high watermark = 1",
        "client  gets offset 0",
        "high_watermark=1",
    )
    assert "AppendEntries" not in text


def test_one_entry_replaces_a_dead_leader_without_a_vote_or_a_truncation() -> None:
    text = shown("failover")
    assert_order(
        text,
        "node 2  is killed",
        "node 1  commits entry *: BrokerChange(node_id=2, fenced=True)",
        "PartitionChange(leader=3, leader_epoch=1, isr=[3, 1])",
        "node 3  leads in leader epoch 1",
        "1 -> 3  Subscribe(leader_epoch=1, offset=1, last_epoch=0)",
        "client  produces B on node 3",
        "1 -> 3  ReplicaAck(flushed_offset=2)",
        "client  gets offset 1",
    )
    assert text.count("commits entry") == 1
    assert re.findall("Vote|diverged_at", text) == []


def test_after_a_power_cut_all_replicas_stay_eligible_and_their_logs_are_compared() -> None:
    text = shown("power cut")
    fences = r"commits entry \d+: (BrokerChange\(node_id=\d, fenced=True\)\s+){3}"
    assert re.search(fences + re.escape("PartitionChange(leader=-1, leader_epoch=1, isr=[], elr=[2, 3, 1])"), text)
    assert len(re.findall(r"entry (\d+): RegisterBroker\(node_id=\d, broker_epoch=\1\)", text)) == 3
    assert_order(text, "client  has no acknowledgement", "lose power", "RegisterBrokerRequest", "fenced=True")
    for node in (2, 3):
        assert_order(text, f"{node} -> 1  BrokerHeartbeat", f"node_id={node}, fenced=False", f"1 -> {node}  GetLogEnds")
    for answer in ("2 -> 1  LogEnds(*offset=2)", "3 -> 1  LogEnds(*offset=1)"):
        assert_order(text, answer, "PartitionChange(leader=2, leader_epoch=2, isr=[2],", "  leads in", "Subscribe(")
    assert_order(text, "PartitionChange(leader=2", "  follows")
    assert "node 1  has synced up to 2" in text.partition("lose power")[2]
    assert "unclean" not in text


def test_after_a_power_cut_the_unacknowledged_record_is_committed_once_the_isr_is_large_enough() -> None:
    text = shown("power cut")
    assert_order(text, "3 -> 2  Subscribe(*offset=1", "2 -> 3  PartitionData(batches=[B]", "isr=[2, 3, 1]")
    assert_order(
        text,
        "2 -> 1  AlterPartition(proposals=[isr=[1, 2]])",
        "PartitionChange(isr=[2, 1]",
        "node 2  high watermark = 2",
        "2 -> 1  AlterPartition(proposals=[isr=[1, 2, 3]])",
        "PartitionChange(isr=[2, 3, 1])",
    )
    assert "gets offset" not in text
